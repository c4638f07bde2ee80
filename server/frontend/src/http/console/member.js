// The member that served this page: its JSON gateway, its health and its metrics, and the token that it gave for a password.
//
// The token is in this variable alone, so it is gone with the page.

/** The page may stand below a path that a proxy gave it. */
const ROOT = new URL('../', document.baseURI);
/** Refusals that a log-in mends: without a token; one that is no more; one from before users or roles were changed. */
const WANTS_LOG_IN = ['user name is empty', 'invalid auth token', 'revision of auth store is old'];

/** gRPC's code for what may be asked again. */
const UNAVAILABLE = 14;
/** How long a read may wait for the other members. */
const QUORUM_MS = 3_000;
/** Said of what this member alone told. */
export const MAY_BE_OLD = 'local data that may be stale: the other members are unreachable';

let token = '';

/** `log-in-wanted` when a call was refused for want of a good token, `logged-in` and `logged-out` when that has changed, and `keys-changed` after a write from this page. */
export const session = new EventTarget();

/** What a member says no to. That it does not answer at all is a TypeError of the browser's. */
export class Refusal extends Error {
  constructor({ code, message = 'refused' }) {
    const wantsLogIn = WANTS_LOG_IN.some((text) => message.includes(text));
    super(wantsLogIn ? 'login required' : message.replace(/^rpc error: .* desc = /, '').replace(/^etcdserver: /, ''));
    this.wantsLogIn = wantsLogIn;
    this.isPassing = code === UNAVAILABLE;
  }
}

async function post(path, message, signal) {
  const [headers, shown] = [{ 'Content-Type': 'application/json' }, token];
  if (shown) headers.Authorization = shown;
  const response = await fetch(new URL(path.startsWith('console/') ? path : `v3/${path}`, ROOT), { method: 'POST', headers, body: JSON.stringify(message), signal });
  if (response.ok) return response;
  const refusal = new Refusal(await response.json().catch(() => ({ message: `status ${response.status}` })));
  // A call that began before a log-in says nothing about the token that came of it.
  if (refusal.wantsLogIn && shown === token) {
    token = '';
    session.dispatchEvent(new Event('log-in-wanted'));
  }
  throw refusal;
}

/** One question, one answer. */
export async function ask(path, message = {}, signal = undefined) {
  return (await post(path, message, signal)).json();
}

/**
 * Keys as the cluster has them. Where it does not say, as without a quorum, as this member has them: then the answer is
 * `mayBeOld`.
 */
export async function range(question, path = 'kv/range') {
  try {
    return await ask(path, question, AbortSignal.timeout(QUORUM_MS));
  } catch (error) {
    if (!error.isPassing && error.name !== 'TimeoutError') throw error;
    return { ...(await ask(path, { ...question, serializable: true })), mayBeOld: true };
  }
}

/** One question, and every answer as it comes: each is a line. */
export async function* follow(path, message, signal) {
  const response = await post(path, message, signal);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let begun = '';
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      const lines = (begun + value).split('\n');
      begun = lines.pop();
      for (const line of lines) {
        const { result, error } = JSON.parse(line);
        if (error) throw new Refusal(error);
        yield result;
      }
    }
  } finally {
    // Whoever stops listening ends the call. One that broke has ended.
    reader.cancel().catch(() => {});
  }
}

/** Text from outside the gateway, whatever its status. */
export async function text(path, signal = undefined) {
  return (await fetch(new URL(path, ROOT), { signal })).text();
}

export async function logIn(name, password) {
  ({ token } = await ask('auth/authenticate', { name, password }));
  session.dispatchEvent(new Event('logged-in'));
}

export function logOut() {
  token = '';
  session.dispatchEvent(new Event('logged-out'));
}

export const isLoggedIn = () => token !== '';
