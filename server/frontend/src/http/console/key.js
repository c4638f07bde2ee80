// One key: its value, and the versions before it, newest first.
//
// The protocol reads a key as it was at a revision. So the version before one is what there was a revision earlier.

import { ofBase64, shown } from './bytes.js';
import { shownDiff } from './diff.js';
import { editButtons, restoreButton } from './edit.js';
import { element, find, hexId } from './element.js';
import { MAY_BE_OLD, Refusal, ask, range } from './member.js';
import { shownValue } from './value.js';

/** Versions that are read at a time: each is a question. */
const VERSIONS = 10;

const place = find('#key');
let open = null;

/** Reads the open key again. The panel changes only if the key has. */
export let reloadKey = async () => {};

/** Opens a key, in base64, as it is at a revision, or now; none closes it. `close` is called when the reader is done with it. */
export async function showKey(key, at, close) {
  const wanted = key === null ? null : `${key} ${at}`;
  if (wanted === open) return;
  open = wanted;
  place.hidden = key === null;
  if (key === null) return;
  const title = element('h2', { tabindex: '-1' }, shown(ofBase64(key)));
  const done = element('button', { type: 'button' }, 'Close');
  done.addEventListener('click', () => close(key));
  place.onkeydown = (event) => event.key === 'Escape' && close(key);
  const facts = element('div', {});
  place.replaceChildren(element('div', { class: 'bar' }, title, done), facts);
  title.focus();
  let [shownState, reads] = [null, 0];
  reloadKey = async () => {
    if (open !== wanted) return;
    const mine = (reads += 1);
    try {
      const { kvs: [found] = [], mayBeOld } = await range({ key, revision: at ?? 0 });
      const missing = found ? null : await describeMissing(key);
      const state = `${found?.mod_revision} ${mayBeOld}`;
      if (mine !== reads || state === shownState) return;
      shownState = state;
      facts.replaceChildren(
        ...(mayBeOld ? [element('p', { class: 'note' }, `This is ${MAY_BE_OLD}.`)] : []),
        ...(found ? all(key, found, at) : [missing]),
      );
    } catch (error) {
      if (mine !== reads) return;
      shownState = null;
      facts.replaceChildren(element('p', {}, `Read failed: ${error.message}.`));
    }
  };
  await reloadKey();
}

/** Links to the last value of a deleted key, if the history still has it. */
async function describeMissing(key) {
  const request = { key, limit: 2, keys_only: true };
  const history = await ask('console/api/history', request, AbortSignal.timeout(1_000)).catch(() => ({}));
  const [deletion, last] = history.changes ?? [];
  if (!last || deletion.version) return element('p', {}, 'Key not found.');
  const address = new URLSearchParams(location.hash.split('?')[1]);
  address.set('at', String(BigInt(deletion.mod_revision) - 1n));
  const link = element('a', { href: `#keys?${address}` }, 'Show its last value');
  return element('p', {}, `Key not found: it was deleted at revision ${deletion.mod_revision}. `, link);
}

/** The key as it was before a revision that this member has: no other one needs to be asked. */
async function read(key, revision) {
  const { kvs = [] } = await ask('kv/range', { key, revision: String(BigInt(revision) - 1n), serializable: true });
  return kvs[0];
}

function all(key, found, at) {
  const { create_revision, mod_revision, version, lease = '0', value } = found;
  const fact = (name, text) => [element('dt', {}, name), element('dd', {}, text)];
  const versions = element('ol', { class: 'versions' });
  const more = element('button', { type: 'button' }, 'Earlier versions');
  const end = element('p', { class: 'note', role: 'status' });
  let oldest = found;
  more.addEventListener('click', async () => {
    more.disabled = true;
    const { earlier, why } = await before(key, oldest);
    versions.append(...earlier.map((one, index) => listed(one, earlier[index - 1] ?? oldest)));
    oldest = earlier.at(-1) ?? oldest;
    end.textContent = why;
    more.disabled = false;
    more.hidden = why !== '';
  });
  if (version !== '1') more.click();
  return [
    ...(at ? [element('p', { class: 'note' }, `Value at revision ${at}. `, restoreButton(found))] : []),
    shownValue(ofBase64(value)),
    ...(at ? [] : [editButtons(found)]),
    element(
      'dl',
      {},
      ...fact('Modified at revision', mod_revision),
      ...fact('Created at revision', create_revision),
      ...fact('Version', version),
      ...fact('Lease', lease === '0' ? 'none' : hexId(lease)),
    ),
    element('h3', {}, 'History'),
    ...(version === '1' ? [element('p', { class: 'note' }, 'No earlier versions: the key was created with this value.')] : [versions, end, more]),
  ];
}

/** The next versions before one, and why there are no more, if so. */
async function before(key, newer) {
  const earlier = [];
  try {
    while (earlier.length < VERSIONS) {
      if (newer.version === '1') return { earlier, why: `Created at revision ${newer.mod_revision}.` };
      newer = await read(key, newer.mod_revision);
      earlier.push(newer);
    }
    return { earlier, why: '' };
  } catch (error) {
    const isForgotten = error instanceof Refusal && error.message.includes('compacted');
    return { earlier, why: isForgotten ? 'Earlier versions have been compacted.' : `Read failed: ${error.message}.` };
  }
}

function listed(old, newer) {
  const { mod_revision, value } = old;
  const when = element('span', { class: 'note' }, `Revision ${mod_revision} `, restoreButton(old));
  const diff = element('details', {}, element('summary', { class: 'note' }, `Changes in revision ${newer.mod_revision}`));
  diff.addEventListener('toggle', () => diff.append(shownDiff(ofBase64(value), ofBase64(newer.value))), { once: true });
  return element('li', {}, diff, when, shownValue(ofBase64(value)));
}
