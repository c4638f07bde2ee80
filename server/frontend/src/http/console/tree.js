// @ts-check
// Keys as a tree with sizes, like `ctl du`. A level is loaded when it is opened.

import { ofBase64, ofText, shown, toBase64 } from './bytes.js';
import { count, element, find } from './element.js';
import { ask } from './member.js';
import { size } from './size.js';

const LEVEL_ROWS = 100;

/** @typedef {{ name?: string, is_prefix?: boolean, keys?: string, live_bytes?: string, history_bytes?: string }} Usage */
/** @typedef {{ rows?: Usage[], omitted_rows?: string, total: Usage }} Level */

const [body, status, order] = [find('#key-tree tbody'), find('#tree-state'), find('#tree-order')];
/** The open prefixes, in base64. They are opened again after a reload. */
const expanded = new Set();
let [root, totalBytes, loads] = ['', 0, 0];

/** @param {Usage} usage */
const bytesOf = (usage) => Number(usage.live_bytes ?? 0) + Number(usage.history_bytes ?? 0);

/**
 * @param {string} prefix
 * @returns {Promise<Level>}
 */
const load = (prefix, after = '') =>
  ask('console/api/usage', { prefix, after, depth: 1, limit: LEVEL_ROWS, in_key_order: order.value === 'name' });

/** @param {unknown} failure */
function fail(failure) {
  const { message } = /** @type {Error} */ (failure);
  status.textContent = `Cannot load the tree: ${message}.${message.includes('denied') ? ' It requires the root role.' : ''}`;
}

/**
 * @param {number} depth
 * @param {HTMLElement | string} name
 * @param {HTMLElement[]} cells
 * @returns {HTMLElement}
 */
function treeRow(depth, name, ...cells) {
  const first = element('td', cells.length > 0 ? {} : { colspan: '5' }, name);
  first.style.paddingLeft = `${14 + 20 * depth}px`;
  return element('tr', { 'data-depth': String(depth) }, first, ...cells);
}

/**
 * @param {Usage} usage
 * @param {string} parent
 * @param {number} depth
 */
function usageRow(usage, parent, depth) {
  const { name = '', is_prefix, keys = '0', live_bytes = '0', history_bytes = '0' } = usage;
  const bytes = ofBase64(name);
  const label = shown(bytes.subarray(name === parent ? 0 : ofBase64(parent).length));
  const address = new URLSearchParams({ view: 'tree', prefix: root, key: name });
  const control = is_prefix
    ? element('button', { type: 'button', class: 'folder', 'aria-expanded': 'false' }, label)
    : element('a', { href: `#keys?${address}` }, label);
  const numbers = [count(keys), size(Number(live_bytes)), size(Number(history_bytes))];
  const share = element('progress', { max: String(totalBytes), value: String(bytesOf(usage)), 'aria-label': 'Share of the total' });
  const row = treeRow(depth, control, ...numbers.map((text) => element('td', { class: 'number' }, text)), element('td', {}, share));
  if (is_prefix) control.addEventListener('click', () => toggle(row, control, name, depth));
  // The row is in the table by then.
  if (is_prefix && expanded.has(name)) queueMicrotask(() => toggle(row, control, name, depth));
  return row;
}

/**
 * @param {HTMLElement} row
 * @param {HTMLButtonElement} control
 * @param {string} prefix
 * @param {number} depth
 */
async function toggle(row, control, prefix, depth) {
  if (control.ariaBusy === 'true') return;
  if (control.ariaExpanded === 'true') {
    expanded.delete(prefix);
    while (Number(row.nextElementSibling?.getAttribute('data-depth')) > depth) row.nextElementSibling?.remove();
    control.ariaExpanded = 'false';
    return;
  }
  control.ariaBusy = 'true';
  try {
    row.after(...levelRows(await load(prefix), prefix, depth + 1));
    expanded.add(prefix);
    control.ariaExpanded = 'true';
  } catch (failure) {
    fail(failure);
  }
  control.ariaBusy = 'false';
}

/**
 * @param {Level} level
 * @param {string} prefix
 * @param {number} depth
 * @returns {HTMLElement[]}
 */
function levelRows({ rows = [], omitted_rows }, prefix, depth) {
  const made = rows.map((usage) => usageRow(usage, prefix, depth));
  if (!omitted_rows) return made;
  if (order.value !== 'name') {
    return [...made, treeRow(depth, element('span', { class: 'note' }, `${count(omitted_rows)} smaller ones; sort by name to see all`))];
  }
  const more = element('button', { type: 'button', class: 'plain' }, `Show more (${count(omitted_rows)} left)`);
  const last = treeRow(depth, more);
  more.addEventListener('click', () => {
    load(prefix, rows[rows.length - 1].name).then((level) => last.replaceWith(...levelRows(level, prefix, depth)), fail);
  });
  return [...made, last];
}

/** @param {string} prefix */
export async function showTree(prefix) {
  const [mine, encoded] = [(loads += 1), toBase64(ofText(prefix))];
  status.textContent = 'Loading…';
  try {
    const level = await load(encoded);
    if (mine !== loads) return;
    [root, totalBytes] = [prefix, bytesOf(level.total)];
    body.replaceChildren(...levelRows(level, encoded, 0));
    status.textContent = `${count(level.total.keys ?? 0)} keys, ${size(totalBytes)} with history.`;
  } catch (failure) {
    if (mine !== loads) return;
    body.replaceChildren();
    fail(failure);
  }
}

order.addEventListener('change', () => showTree(root));
