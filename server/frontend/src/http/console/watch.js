// Events of a prefix as they happen, newest first. When the member goes away, the watch goes on where it was.

import { ofBase64, ofText, prefixRange, shown, shownCut, toBase64 } from './bytes.js';
import { count, element, find, row } from './element.js';
import { Refusal, follow, session } from './member.js';

/** Rows that are kept: the page is to stay quick whatever is written. */
const ROWS = 200;
/** Between two attempts to reach a member that is away. */
const AGAIN_MS = 1_000;

const form = find('#follow');
const state = find('#watch-state [role=status]');
/** Outside the live region, so that a screen reader does not announce every event. */
const counter = find('#watch-count');
const rows = find('#events tbody');

/** The watch that is on: it ends when this is aborted. */
let current = null;
let seen = 0;
/** Events that came since the page was last drawn. */
let fresh = [];

form.addEventListener('submit', (event) => {
  event.preventDefault();
  current?.abort();
  current = new AbortController();
  [seen, fresh] = [0, []];
  rows.replaceChildren();
  counter.textContent = 'Events: 0.';
  find('#stop').disabled = false;
  watch(form.elements.prefix.value, current.signal);
});
find('#stop').addEventListener('click', () => {
  current.abort();
  find('#stop').disabled = true;
  form.elements.prefix.focus();
  state.textContent = 'Stopped.';
});

/** Watches until it is stopped or refused. */
async function watch(prefix, signal) {
  const { key, range_end } = prefixRange(ofText(prefix));
  const name = prefix === '' ? 'all keys' : `keys with prefix ${prefix}`;
  // Zero is from now on.
  let from = 0n;
  again: while (!signal.aborted) {
    const create_request = { key: toBase64(key), range_end: toBase64(range_end), start_revision: String(from) };
    try {
      for await (const response of follow('watch', { create_request }, signal)) {
        const { header, created, canceled, cancel_reason, compact_revision, events = [] } = response;
        if (canceled && compact_revision) {
          from = BigInt(compact_revision);
          rows.prepend(row('', 'gap', '', 'Events in this gap have been compacted.'));
          continue again;
        }
        if (canceled) throw new Refusal({ message: cancel_reason });
        if (created) tell(`Watching ${name}.`);
        if (created && from === 0n) from = BigInt(header.revision) + 1n;
        if (events.length > 0) {
          // Nothing is missed and nothing comes twice: a response holds whole revisions. Its header may be far ahead of them.
          from = BigInt(events.at(-1).kv.mod_revision) + 1n;
          take(events);
        }
      }
    } catch (error) {
      if (signal.aborted) return;
      if (error.wantsLogIn) {
        tell('Log in to resume the watch.');
        await new Promise((resolve) => session.addEventListener('logged-in', resolve, { once: true }));
        continue;
      }
      if (error instanceof Refusal && !error.isPassing) {
        tell(`Watch failed: ${error.message}.`);
        find('#stop').disabled = true;
        return;
      }
    }
    if (signal.aborted) return;
    tell('The member is unreachable. The watch resumes when it reconnects.');
    await new Promise((resolve) => setTimeout(resolve, AGAIN_MS));
  }
}

function tell(text) {
  state.textContent = text;
}

/** Events may come faster than a page can be drawn, and one that is not looked at is not: it is drawn once for all of them. */
function take(events) {
  seen += events.length;
  if (fresh.length === 0) requestAnimationFrame(draw);
  fresh = fresh.concat(events).slice(-ROWS);
}

function draw() {
  rows.prepend(...fresh.reverse().map(listed));
  fresh = [];
  while (rows.childElementCount > ROWS) rows.lastElementChild.remove();
  counter.textContent = `Events: ${count(seen)}.`;
}

function listed({ type = 'PUT', kv }) {
  const isPut = type === 'PUT';
  // Of a key that was deleted, the last that it was.
  const at = isPut ? {} : { at: String(BigInt(kv.mod_revision) - 1n) };
  const link = element('a', { href: `#keys?${new URLSearchParams({ key: kv.key, ...at })}` }, shown(ofBase64(kv.key)));
  const kind = element('span', { class: isPut ? 'put' : 'delete' }, isPut ? 'put' : 'delete');
  return row(Number(kv.mod_revision), kind, link, isPut ? shownCut(ofBase64(kv.value)) : '');
}
