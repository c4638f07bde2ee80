// @ts-check
// Renders the protobuf objects that the Kubernetes API server stores as indented text.

import { read } from './bytes.js';
import { fieldOf, typeOf } from './kubernetes-types.js';

const MAGIC = [0x6b, 0x38, 0x73, 0];
const DEPTH_MAX = 20;

/** @typedef {{ number: number, value: bigint | Uint8Array }} Field */

/**
 * @param {Uint8Array} bytes
 * @returns {Field[] | null} null if the bytes are not a protobuf message
 */
function parse(bytes) {
  let at = 0;
  const varint = () => {
    let value = 0n;
    for (let shift = 0n; shift < 70n && at < bytes.length; shift += 7n) {
      const byte = bytes[at++];
      value |= BigInt(byte & 0x7f) << shift;
      if (byte < 0x80) return BigInt.asIntN(64, value);
    }
    return null;
  };
  /** @param {bigint | null} length */
  const take = (length) =>
    length === null || length < 0n || length > bytes.length - at ? null : bytes.subarray(at, (at += Number(length)));
  const readers = [varint, () => take(8n), () => take(varint()), undefined, undefined, () => take(4n)];
  const fields = [];
  while (at < bytes.length) {
    const tag = varint() ?? 0n;
    const value = tag < 8n ? null : (readers[Number(tag & 7n)]?.() ?? null);
    if (value === null) return null;
    fields.push({ number: Number(tag >> 3n), value });
  }
  return fields;
}

/**
 * @param {Field[] | null} fields
 * @param {number} number
 */
function bytesOf(fields, number) {
  const value = fields?.find((field) => field.number === number)?.value;
  return value instanceof Uint8Array ? value : new Uint8Array();
}

/** @param {Uint8Array} bytes */
function scalar(bytes) {
  const { text, isHex } = read(bytes);
  return isHex ? `(hex) ${text}` : /^$|[\n\r\t]|^\s|\s$/.test(text) ? JSON.stringify(text) : text;
}

/** @param {Field[]} fields */
function timestamp(fields) {
  const time = new Date(Number(fields.find(({ number }) => number === 1)?.value ?? 0) * 1000);
  return Number.isNaN(time.getTime()) ? 'invalid time' : time.toISOString().replace('.000', '');
}

/**
 * Appends a line for each field. Kubernetes stores unset fields as empty ones, so those are left out.
 * @param {string[]} lines
 * @param {Field[]} fields
 * @param {string} messageType
 * @param {number} depth
 */
function render(lines, fields, messageType, depth) {
  const indent = '  '.repeat(depth);
  fields.forEach(({ number, value }, at) => {
    const { name, type } = fieldOf(messageType, number);
    if (typeof value === 'bigint') return lines.push(`${indent}${name}: ${type === 'Bool' ? value !== 0n : value}`);
    if (value.length === 0) return;
    // A message of unknown type often starts with a newline, which is the tag of its first field.
    const mayBeMessage = type !== undefined || (name.startsWith('#') && (value[0] < 0x20 || read(value).isHex));
    const nested = mayBeMessage && depth < DEPTH_MAX ? parse(value) : null;
    if (!nested) return lines.push(`${indent}${name}: ${scalar(value)}`);
    if (type === 'Time') return lines.push(`${indent}${name}: ${timestamp(nested)}`);
    if (type !== 'Map' || fields[at - 1]?.number !== number) lines.push(`${indent}${name}:`);
    if (type === 'Map') lines.push(`${indent}  ${scalar(bytesOf(nested, 1))}: ${scalar(bytesOf(nested, 2))}`);
    else render(lines, nested, type ?? 'Unknown', depth + 1);
  });
}

/**
 * @param {Uint8Array} bytes
 * @returns {{ title: string, text: string } | null} null for any other value
 */
export function formatKubernetes(bytes) {
  if (!MAGIC.every((byte, at) => bytes[at] === byte)) return null;
  const envelope = parse(bytes.subarray(MAGIC.length));
  const [typeMeta, object] = [1, 2].map((number) => parse(bytesOf(envelope, number)));
  if (!typeMeta?.length || !object) return null;
  const [apiVersion, kind] = [1, 2].map((number) => read(bytesOf(typeMeta, number)).text);
  const metadata = parse(bytesOf(object, 1));
  const name = [3, 1].map((number) => read(bytesOf(metadata, number)).text).filter(Boolean);
  const lines = [`apiVersion: ${apiVersion}`, `kind: ${kind}`];
  render(lines, object, typeOf(apiVersion, kind), 0);
  return { title: `Kubernetes ${kind} ${name.join('/')}`, text: lines.join('\n') };
}
