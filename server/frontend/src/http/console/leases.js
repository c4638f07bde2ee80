// Leases with the time that each has left, and the keys that go with it.

import { ofBase64, shown } from './bytes.js';
import { count, element, find, hexId } from './element.js';
import { ask } from './member.js';

/** Each lease is a question of its own. */
const SHOWN = 50;
const KEYS_SHOWN = 100;
/** Between two questions the page counts down by itself. */
const ASK_EVERY_MS = 5_000;

const body = find('#lease-list tbody');
const more = find('#more-leases');
/** Rows by lease: they are changed, not replaced, so that the focus and open lists of keys stay. */
const rows = new Map();
let most = SHOWN;
let timers = [];

export function show() {
  hide();
  timers = [setInterval(refresh, ASK_EVERY_MS), setInterval(countDown, 250)];
  refresh();
}

export function hide() {
  timers.forEach(clearInterval);
}

more.addEventListener('click', () => {
  most += SHOWN;
  refresh();
});

export async function refresh() {
  try {
    const { leases = [] } = await ask('lease/leases');
    const answers = await Promise.all(leases.slice(0, most).map(({ ID }) => ask('lease/timetolive', { ID })));
    // One that has ended since has a time of -1.
    const alive = answers.filter(({ TTL = '0' }) => Number(TTL) >= 0);
    const ids = new Set(alive.map(({ ID }) => ID));
    for (const [id, lease] of rows) {
      if (ids.has(id)) continue;
      lease.row.remove();
      rows.delete(id);
    }
    alive.forEach(update);
    more.hidden = leases.length <= most;
    find('#lease-count').textContent =
      leases.length === 0 ? 'No leases.' : `${count(leases.length)} ${leases.length === 1 ? 'lease' : 'leases'}`;
  } catch (error) {
    find('#lease-count').textContent = `Cannot list leases: ${error.message}.`;
  }
}

function update({ ID, TTL = '0', grantedTTL }) {
  const granted = Number(grantedTTL);
  const lease = rows.get(ID) ?? added(ID, granted);
  // Seconds are whole: the countdown goes on unless it is wrong by more than that.
  const endsAt = performance.now() + Number(TTL) * 1000;
  if (!(Math.abs(lease.endsAt - endsAt) <= 1_500)) lease.endsAt = endsAt;
  countDown();
}

function added(ID, granted) {
  const left = element('span', {});
  const bar = element('progress', { max: granted, 'aria-hidden': 'true' });
  const keys = element('details', {}, element('summary', {}, 'Keys'));
  keys.addEventListener('toggle', () => keys.open && showKeys(ID, keys));
  const cells = [element('code', {}, hexId(ID)), element('span', { class: 'left' }, bar, left)];
  const row = element(
    'tr',
    {},
    ...cells.map((cell) => element('td', {}, cell)),
    element('td', { class: 'number' }, `${count(granted)} s`),
    element('td', {}, keys),
  );
  body.append(row);
  const lease = { row, left, bar, endsAt: NaN };
  rows.set(ID, lease);
  return lease;
}

function countDown() {
  for (const { left, bar, endsAt } of rows.values()) {
    const seconds = Math.max(0, (endsAt - performance.now()) / 1000);
    bar.value = seconds;
    left.textContent = seconds > 120 ? `${count(Math.floor(seconds / 60))} min` : `${Math.ceil(seconds)} s`;
  }
}

async function showKeys(ID, place) {
  const list = element('ul');
  try {
    const { keys = [] } = await ask('lease/timetolive', { ID, keys: true });
    for (const key of keys.slice(0, KEYS_SHOWN)) {
      const link = element('a', { href: `#keys?${new URLSearchParams({ key })}` }, shown(ofBase64(key)));
      list.append(element('li', {}, link));
    }
    if (keys.length === 0) list.append(element('li', {}, 'none'));
    if (keys.length > KEYS_SHOWN) list.append(element('li', {}, `and ${count(keys.length - KEYS_SHOWN)} more`));
  } catch (error) {
    list.append(element('li', {}, `Read failed: ${error.message}.`));
  }
  place.replaceChildren(place.firstElementChild, list);
}
