// @ts-check
// This member's busiest clients and prefixes, and its lagging watchers, like `ctl top`.

import { ofBase64, ofText, shown } from './bytes.js';
import { count, element, find, row, showRows } from './element.js';
import { follow } from './member.js';
import { size } from './size.js';

const REQUEST = { interval_ms: 2000, depth: 2 };
const ROWS = 10;
const RETRY_MS = 2000;

/** @typedef {Record<string, string | undefined>} Load */
/** @typedef {{ address?: string, user?: string }} Client */
/** @typedef {Client & { key: string, range_end?: string, revisions_behind?: string, is_blocked?: boolean }} Watcher */
/**
 * @typedef {object} Report
 * @property {string} elapsed_ms
 * @property {(Client & { load: Load })[]} [clients]
 * @property {{ prefix?: string, load: Load }[]} [prefixes]
 * @property {Watcher[]} [watchers]
 */

const status = find('#load-state');
let running = new AbortController();

/** @param {Client} client */
const who = ({ address = 'local', user }) => [address, user ? shown(ofText(user)) : ''];

/** @param {Report} report */
function draw({ elapsed_ms, clients = [], prefixes = [], watchers = [] }) {
  /**
   * @param {(HTMLElement | string)[]} names
   * @param {Load} load
   */
  const loadRow = (names, load) => {
    /** @param {string} field */
    const rate = (field) => (Number(load[field] ?? 0) * 1000) / Number(elapsed_ms);
    const requests = ['ranges', 'puts', 'deletes', 'txns', 'others'].map((field) => count(Math.ceil(rate(field))));
    const made = row(...names);
    const texts = [...requests, size(rate('received_bytes')), size(rate('sent_bytes')), `${(rate('cost_us') / 10_000).toFixed(1)}%`];
    made.append(...texts.map((text) => element('td', { class: 'number' }, text)));
    return made;
  };
  /** @param {Watcher} watcher */
  const watcherRow = (watcher) => {
    const cause = watcher.is_blocked ? 'client is not reading' : 'catching up';
    return row(...who(watcher), shown(ofBase64(watcher.key)), Number(watcher.revisions_behind ?? 0), cause);
  };
  showRows(find('#load-clients tbody'), clients.slice(0, ROWS).map((client) => loadRow(who(client), client.load)));
  showRows(find('#load-prefixes tbody'), prefixes.slice(0, ROWS).map(({ prefix, load }) => loadRow([shown(ofBase64(prefix))], load)));
  showRows(find('#load-watchers tbody'), watchers.slice(0, ROWS).map(watcherRow));
  find('#load-watchers').parentElement.hidden = watchers.length === 0;
  find('#no-lag').hidden = watchers.length > 0;
}

/** @param {string} text */
function say(text) {
  if (status.textContent !== text) status.textContent = text;
}

export async function show() {
  hide();
  const { signal } = (running = new AbortController());
  say('Measuring…');
  while (!signal.aborted) {
    try {
      for await (const report of follow('console/api/top', REQUEST, signal)) {
        draw(report);
        say('Rates per second on this member, over the last two seconds. Under load they are estimates. The cost is the estimated share of one core.');
      }
    } catch (failure) {
      if (signal.aborted) return;
      const { message } = /** @type {Error} */ (failure);
      say(`Cannot measure the load: ${message}.${message.includes('denied') ? ' It requires the root role.' : ''}`);
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

export function hide() {
  running.abort();
}
