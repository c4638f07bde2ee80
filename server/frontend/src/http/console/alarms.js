// Alarms, each with what to do. An alarm stays until somebody disarms it.

import { element, hexId } from './element.js';

/** By their names: what it means, and the steps out of it, each with its command if there is one. */
const KINDS = {
  NOSPACE: {
    meaning: 'The space quota is exceeded. Puts and new leases are rejected; reads, deletes and compactions still work.',
    steps: [
      ['Delete unneeded keys, or restart all members with a larger --quota-backend-bytes'],
      ['Compact the history', (revision) => `detcd ctl compaction ${revision}`],
      ['Clear the alarm', () => 'detcd ctl alarm disarm'],
    ],
  },
  CORRUPT: {
    meaning: 'Members hold different data, and no majority agrees. Writes are rejected until you clear the alarm.',
    steps: [
      ['Compare the members’ hashes; the leader’s log names the entry', () => 'detcd ctl endpoint hashkv --cluster'],
      ['Remove the diverged member', () => 'detcd ctl member remove ID'],
      ['Clear the alarm, then add a replacement member', () => 'detcd ctl alarm disarm'],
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
  const { meaning, steps } = KINDS[alarm] ?? { meaning: 'Unknown alarm type.', steps: [] };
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
