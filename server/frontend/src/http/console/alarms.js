// Alarms, each with what to do. An alarm stays until somebody disarms it.

import { element, hexId } from './element.js';

/** By their names: what it means, and the steps out of it, each with its command if there is one. */
const KINDS = {
  NOSPACE: {
    meaning: 'The data has reached its quota. Puts and new leases are refused; reads, deletes and compactions go on.',
    steps: [
      ['Delete what is not needed, or start all members with a larger --quota-backend-bytes'],
      ['Forget old versions and what was deleted', (revision) => `detcd ctl compaction ${revision}`],
      ['Allow puts again', () => 'detcd ctl alarm disarm'],
    ],
  },
  CORRUPT: {
    meaning: 'Members hold different data, and no majority says which is right. Nothing is written until you have decided.',
    steps: [
      ['See who differs; the leader’s log names the entry', () => 'detcd ctl endpoint hashkv --cluster'],
      ['Remove the member that is wrong', () => 'detcd ctl member remove ID'],
      ['Allow writes again, then add a member in its place', () => 'detcd ctl alarm disarm'],
    ],
  },
};

/** Puts the alarms there are into `place`; what has not changed is left alone, so that it is read out once. */
export function showAlarms(place, alarms, members, revision) {
  const key = JSON.stringify(alarms);
  if (place.dataset.shown === key) return;
  place.dataset.shown = key;
  place.replaceChildren(...alarms.map((alarm) => shown(alarm, members, revision)));
}

function shown({ alarm, memberID = '0' }, members, revision) {
  const { meaning, steps } = KINDS[alarm] ?? { meaning: 'This page does not know what it means.', steps: [] };
  const raisedBy = members.find(({ ID }) => ID === memberID)?.name || hexId(memberID);
  const step = ([what, command]) => element('li', {}, what, ...(command ? [': ', element('code', {}, command(revision))] : []));
  return element(
    'div',
    { class: 'alarm', role: 'alert' },
    element('h2', {}, `Alarm ${alarm}`, memberID === '0' ? '' : element('small', {}, ` raised by ${raisedBy}`)),
    element('p', {}, meaning),
    element('ol', {}, ...steps.map(step)),
  );
}
