// Keys in their order, a page at a time, all or those with a prefix. A link opens one of them beside the list.

import { ofBase64, ofText, prefixRange, shown, successor, toBase64 } from './bytes.js';
import { create } from './edit.js';
import { count, element, find, hexId, row } from './element.js';
import { reloadKey, showKey } from './key.js';
import { MAY_BE_OLD, range, session } from './member.js';
import { search } from './search.js';
import { showTree } from './tree.js';

const PAGE_KEYS = 100;

const form = find('#browse');
const [before, after] = [find('#page-before'), find('#page-after')];

/** What is listed: null before the first time. */
let prefix = null;
let [contains, isTree] = ['', false];
/** The last address that was followed. */
let address = new URLSearchParams();
/** The first key of each page up to this one. The protocol has no way back but to remember. */
let starts = [];
let next = null;
/** Pages may be asked for faster than they come: the last one counts. */
let turn = 0;

/** The address of the current view, with these parameters added or replaced. */
function addressWith(changes = {}) {
  const all = { view: isTree ? 'tree' : '', prefix, contains, ...changes };
  return `#keys?${new URLSearchParams(Object.entries(all).filter(([, value]) => value !== ''))}`;
}

/** Follows the address: `view`, `prefix`, `contains`, and `key` with `at`, the revision it is read at. */
export function show(followed) {
  address = followed;
  const wanted = [address.get('prefix') ?? '', address.get('contains') ?? '', address.get('view') === 'tree'];
  if (wanted.some((value, at) => value !== [prefix, contains, isTree][at])) {
    [prefix, contains, isTree] = wanted;
    [form.elements.prefix.value, form.elements.contains.value] = wanted;
    [find('#list-view').hidden, find('#tree-view').hidden] = [isTree, !isTree];
    [find('#as-list').href, find('#as-tree').href] = [addressWith({ view: '' }), addressWith({ view: 'tree', contains: '' })];
    [find('#as-list').ariaCurrent, find('#as-tree').ariaCurrent] = isTree ? [null, 'true'] : ['true', null];
    first();
  }
  showKey(address.get('key'), address.get('at'), close);
  links().forEach(mark);
}

/** After a log-in: what was refused may be allowed now. */
export function refresh() {
  if (prefix !== null) first();
}

const links = () => Array.from(document.querySelectorAll(isTree ? '#key-tree a' : '#key-list a'));
const keyOf = (link) => new URLSearchParams(link.hash.split('?')[1]).get('key');

function mark(link) {
  if (keyOf(link) === address.get('key')) link.setAttribute('aria-current', 'true');
  else link.removeAttribute('aria-current');
}

function first() {
  starts = [];
  if (isTree) reloadKey();
  return isTree ? showTree(prefix) : list(prefixRange(ofText(prefix)).key);
}

async function list(start) {
  const mine = (turn += 1);
  const { range_end } = prefixRange(ofText(prefix));
  const question = { key: toBase64(start), range_end: toBase64(range_end), limit: PAGE_KEYS };
  const progress = (left) => {
    if (mine === turn) find('#page').textContent = `Searching; ${count(left)} keys left.`;
    return mine === turn;
  };
  try {
    const page = contains === '' ? range(question, 'console/api/list') : search(question, contains, progress);
    const { kvs = [], count: left = '0', more, mayBeOld } = await page;
    if (mine !== turn) return;
    reloadKey();
    starts.push(start);
    next = more ? successor(ofBase64(kvs.at(-1).key)) : null;
    find('#key-list tbody').replaceChildren(...kvs.map(listed));
    links().forEach(mark);
    const passed = (starts.length - 1) * PAGE_KEYS;
    const places = [passed + 1, passed + kvs.length, passed + Number(left)].map(count);
    const [none, all] = contains === '' ? ['No keys with this prefix', places[2]] : ['No matches', more ? 'many matches' : places[1]];
    const found = kvs.length === 0 ? none : `${places[0]} to ${places[1]} of ${all}`;
    find('#page').textContent = mayBeOld ? `${found}, ${MAY_BE_OLD}.` : `${found}${kvs.length === 0 ? '.' : ''}`;
  } catch (error) {
    if (mine !== turn) return;
    next = null;
    find('#key-list tbody').replaceChildren();
    find('#page').textContent = `Cannot list keys: ${error.message}.`;
  }
  // A button that has the focus keeps it: disabled, it would lose it.
  before.setAttribute('aria-disabled', starts.length < 2);
  after.setAttribute('aria-disabled', next === null);
}

function listed({ key, version, mod_revision, lease = '0' }) {
  const bytes = ofBase64(key);
  const link = element('a', { href: addressWith({ key }) }, shown(bytes));
  return row(link, Number(version), Number(mod_revision), lease === '0' ? '' : element('code', {}, hexId(lease)));
}

/** Closes the key that is open, and goes back to its place in the list. */
function close(key) {
  const link = links().find((one) => keyOf(one) === key);
  location.hash = addressWith();
  (link ?? form.elements.prefix).focus();
}

form.addEventListener('submit', (event) => {
  event.preventDefault();
  const wanted = { prefix: form.elements.prefix.value, contains: form.elements.contains.value };
  // The same again is a wish to see it as it is now.
  if (wanted.prefix === prefix && wanted.contains === contains) first();
  else location.hash = addressWith(wanted.contains === '' ? wanted : { ...wanted, view: '' });
});
session.addEventListener('keys-changed', () => (isTree || starts.length === 0 ? first() : list(starts.pop())));
find('#create').addEventListener('click', () => create(prefix));
after.addEventListener('click', () => next && list(next));
before.addEventListener('click', () => {
  if (starts.length < 2) return;
  starts.pop();
  list(starts.pop());
});
