// @ts-check
// Shows a value, formatted if it is JSON or a Kubernetes object.

import { read, shownCut } from './bytes.js';
import { element } from './element.js';
import { formatKubernetes } from './kubernetes.js';

const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[^\s"{}[\],:]+|\S/g;
const INDENT_MAX = 40;

/**
 * Indents the tokens as they are. Parsing and serializing would round large numbers and reorder keys.
 * @param {Uint8Array} bytes
 */
function formatJson(bytes) {
  const { text, isHex } = read(bytes);
  if (isHex || !/^\s*[{[]/.test(text)) return null;
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  let depth = 0;
  const newline = () => `\n${'  '.repeat(Math.min(depth, INDENT_MAX))}`;
  const tokens = Array.from(text.matchAll(JSON_TOKEN), ([token]) => {
    if (token === '{' || token === '[') depth += 1;
    if (token === '}' || token === ']') depth -= 1;
    if (token === '{' || token === '[' || token === ',') return token + newline();
    if (token === '}' || token === ']') return newline() + token;
    return token === ':' ? ': ' : token;
  });
  return { title: 'JSON', text: tokens.join('') };
}

/** @param {Uint8Array} bytes */
const format = (bytes) => formatKubernetes(bytes) ?? formatJson(bytes);

/**
 * The text that a diff compares.
 * @param {Uint8Array} bytes
 */
export const asText = (bytes) => format(bytes)?.text ?? read(bytes).text;

/**
 * @param {Uint8Array} bytes
 * @returns {HTMLElement}
 */
export function shownValue(bytes) {
  const [formatted, box] = [format(bytes), element('div', { class: 'value' })];
  if (!formatted) {
    box.append(shownCut(bytes));
    return box;
  }
  const toggle = element('button', { type: 'button', class: 'plain' });
  let isRaw = true;
  const flip = () => {
    isRaw = !isRaw;
    toggle.textContent = isRaw ? 'Show formatted' : 'Show raw';
    box.replaceChildren(isRaw ? shownCut(bytes) : element('span', { class: 'bytes' }, formatted.text));
  };
  toggle.addEventListener('click', flip);
  flip();
  return element('div', {}, element('p', { class: 'note caption' }, element('bdi', {}, formatted.title), toggle), box);
}
