// @ts-check
// A line diff of two values, by longest common subsequence.

import { element } from './element.js';
import { asText } from './value.js';

const CONTEXT_LINES = 2;
/** Beyond this, the differing part is shown as removed and added whole. */
const CELLS_MAX = 4_000_000;
const LINES_MAX = 2000;

/** @typedef {{ sign: string, text: string }} Line */

/**
 * @param {string} sign
 * @param {string[]} texts
 * @returns {Line[]}
 */
const signed = (sign, texts) => texts.map((text) => ({ sign, text }));

/**
 * @param {string[]} before
 * @param {string[]} after
 * @returns {Line[]}
 */
function align(before, after) {
  const width = after.length + 1;
  if (before.length * width > CELLS_MAX) return signed('-', before).concat(signed('+', after));
  const common = new Uint16Array((before.length + 1) * width);
  for (let i = before.length - 1; i >= 0; i -= 1) {
    for (let j = after.length - 1; j >= 0; j -= 1) {
      const at = i * width + j;
      common[at] = before[i] === after[j] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  const lines = [];
  let [i, j] = [0, 0];
  while (i < before.length && j < after.length) {
    if (before[i] === after[j]) {
      lines.push({ sign: ' ', text: before[i++] });
      j += 1;
    } else if (common[(i + 1) * width + j] >= common[i * width + j + 1]) lines.push({ sign: '-', text: before[i++] });
    else lines.push({ sign: '+', text: after[j++] });
  }
  return lines.concat(signed('-', before.slice(i)), signed('+', after.slice(j)));
}

/**
 * @param {string[]} before
 * @param {string[]} after
 */
function diff(before, after) {
  const shorter = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < shorter && before[head] === after[head]) head += 1;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail += 1;
  const middle = align(before.slice(head, before.length - tail), after.slice(head, after.length - tail));
  return signed(' ', before.slice(0, head)).concat(middle, signed(' ', before.slice(before.length - tail)));
}

/**
 * @param {Uint8Array} before
 * @param {Uint8Array} after
 * @returns {HTMLElement}
 */
export function shownDiff(before, after) {
  const lines = diff(asText(before).split('\n'), asText(after).split('\n'));
  /** @param {number} at */
  const isShown = (at) => lines.slice(Math.max(0, at - CONTEXT_LINES), at + CONTEXT_LINES + 1).some(({ sign }) => sign !== ' ');
  const box = element('div', { class: 'value diff' });
  for (let at = 0, shown = 0; at < lines.length; at += 1) {
    if (!isShown(at)) continue;
    if (at > 0 && !isShown(at - 1)) box.append(element('span', { class: 'note' }, '…'));
    const { sign, text } = lines[at];
    box.append(element(sign === '+' ? 'ins' : sign === '-' ? 'del' : 'span', { class: 'bytes' }, `${sign} ${text}`));
    if ((shown += 1) === LINES_MAX) {
      box.append(element('span', { class: 'note' }, `The diff is cut after ${LINES_MAX} lines.`));
      break;
    }
  }
  if (!box.hasChildNodes()) box.append(element('span', { class: 'note' }, 'No difference, except perhaps in formatting.'));
  return box;
}
