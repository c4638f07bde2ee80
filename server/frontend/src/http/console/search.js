// @ts-check
// Finds keys that contain a text. It lists them from the member, so it sees only what the user may read.

import { ofBase64, ofText, successor, toBase64 } from './bytes.js';
import { range } from './member.js';

const SCANNED_KEYS = 10_000;

/** @typedef {{ key: string }} Key */

/** @param {string} base64 */
const folded = (base64) => atob(base64).replace(/[A-Z]/g, (letter) => letter.toLowerCase());

/**
 * Returns one page of matches. `progress` is told the number of keys that are left, and returns false to cancel.
 * @param {{ key: string, range_end: string, limit: number }} request
 * @param {string} text
 * @param {(left: number) => boolean} progress
 * @returns {Promise<{ kvs: Key[], more: boolean, mayBeOld: boolean }>}
 */
export async function search({ key, range_end, limit }, text, progress) {
  const wanted = folded(toBase64(ofText(text)));
  /** @type {Key[]} */
  let found = [];
  for (;;) {
    /** @type {{ kvs?: Key[], more?: boolean, count?: string, mayBeOld?: boolean }} */
    const { kvs = [], more, count, mayBeOld = false } = await range({ key, range_end, limit: SCANNED_KEYS }, 'console/api/list');
    found = found.concat(kvs.filter((kv) => folded(kv.key).includes(wanted)));
    if (!more || found.length > limit || !progress(Number(count) - kvs.length)) {
      return { kvs: found.slice(0, limit), more: found.length > limit, mayBeOld };
    }
    key = toBase64(successor(ofBase64(kvs[kvs.length - 1].key)));
  }
}
