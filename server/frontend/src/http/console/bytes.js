// Keys and values are bytes. JSON carries them as base64; people read them as text where they are text, else as hexadecimal.

import { element } from './element.js';

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
/** Characters that nobody sees: with one of them, bytes are shown as such. Tabs and ends of lines are text. */
const UNSEEN = /[\u0000-\u0008\u000b\u000c\u000e-\u001f\u007f]/;
/** Bytes of a value that are shown at once. */
const CUT_BYTES = 400;

export const ofText = (text) => new TextEncoder().encode(text);

export const ofBase64 = (text = '') => Uint8Array.from(atob(text), (character) => character.charCodeAt(0));

export function toBase64(bytes) {
  let binary = '';
  for (const byte of bytes) binary += String.fromCharCode(byte);
  return btoa(binary);
}

/** The range of all keys that begin so, as the protocol writes it: a zero byte alone is the first key, and as an end no end. */
export function prefixRange(prefix) {
  if (prefix.length === 0) return { key: Uint8Array.of(0), range_end: Uint8Array.of(0) };
  let length = prefix.length;
  while (length > 0 && prefix[length - 1] === 0xff) length -= 1;
  if (length === 0) return { key: prefix, range_end: Uint8Array.of(0) };
  const range_end = prefix.slice(0, length);
  range_end[length - 1] += 1;
  return { key: prefix, range_end };
}

/** The first key after this one. */
export function successor(key) {
  const next = new Uint8Array(key.length + 1);
  next.set(key);
  return next;
}

/** Bytes as words, and whether they are hexadecimal. */
export function read(bytes) {
  try {
    const text = utf8.decode(bytes);
    if (!UNSEEN.test(text)) return { text, isHex: false };
  } catch {
    // No text, then.
  }
  return { text: Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join(' '), isHex: true };
}

/** Bytes as part of the page, whole. */
export function shown(bytes) {
  if (bytes.length === 0) return element('span', { class: 'note' }, 'empty');
  const { text, isHex } = read(bytes);
  return element('span', { class: isHex ? 'bytes hex' : 'bytes', title: isHex ? 'binary data, shown in hexadecimal' : null }, text);
}

/** The same, with a button for what is too long to be seen at once. */
export function shownCut(bytes) {
  if (bytes.length <= CUT_BYTES) return shown(bytes);
  // Not in the middle of a character: the bytes that continue one begin with the bits 10.
  let length = CUT_BYTES;
  while (length > CUT_BYTES - 4 && (bytes[length] & 0xc0) === 0x80) length -= 1;
  const all = element('button', { type: 'button', class: 'plain' }, `Show all ${bytes.length.toLocaleString('en')} bytes`);
  const cut = element('span', {}, shown(bytes.subarray(0, length)), '… ', all);
  all.addEventListener('click', () => cut.replaceWith(shown(bytes)));
  return cut;
}
