// One key: its value, and the versions before it, newest first.
//
// The protocol reads a key as it was at a revision. So the version before one is what there was a revision earlier.

import { ofBase64, shown, shownCut } from './bytes.js';
import { element, find, hexId } from './element.js';
import { MAY_BE_OLD, Refusal, ask, range } from './member.js';

/** Versions that are read at a time: each is a question. */
const VERSIONS = 10;

const place = find('#key');
let open = null;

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
  try {
    const { kvs: [found] = [], mayBeOld } = await range({ key, revision: at ?? 0 });
    if (open !== wanted) return;
    facts.replaceChildren(
      ...(mayBeOld ? [element('p', { class: 'note' }, `This is ${MAY_BE_OLD}.`)] : []),
      ...(found ? all(key, found, at) : [element('p', {}, 'Key not found.')]),
    );
  } catch (error) {
    facts.replaceChildren(element('p', {}, `Read failed: ${error.message}.`));
    // To be asked again, as after a log-in.
    if (open === wanted) open = 'nothing yet';
  }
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
    oldest = earlier.at(-1) ?? oldest;
    versions.append(...earlier.map(listed));
    end.textContent = why;
    more.disabled = false;
    more.hidden = why !== '';
  });
  if (version !== '1') more.click();
  return [
    ...(at ? [element('p', { class: 'note' }, `Value at revision ${at}.`)] : []),
    element('div', { class: 'value' }, shownCut(ofBase64(value))),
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

function listed({ mod_revision, value }) {
  const when = element('span', { class: 'note' }, `Revision ${mod_revision}`);
  return element('li', {}, when, element('div', { class: 'value' }, shownCut(ofBase64(value))));
}
