// @ts-check
// The measurements and findings of `detcd doctor`.

import { element, find, row } from './element.js';
import { ask } from './member.js';

const REQUEST = { interval_ms: 3000 };

/** @typedef {{ typical_us?: string, worst_us?: string }} Timing */
/** @typedef {Partial<Record<'write' | 'fsync' | 'queue' | 'apply' | 'cpu_wait', Timing>> & { round_trips?: Record<string, Timing> }} Report */
/** @typedef {{ name: string, role: string, report?: Report }} Member */
/** @typedef {{ check: string, is_critical?: boolean, members?: string[], cause: string, remedy: string }} Finding */

const [status, results] = [find('#doctor-state'), find('#diagnosis')];
let running = new AbortController();

const milliseconds = (us = '0') => (Number(us) / 1000).toFixed(Number(us) < 10_000 ? 1 : 0);

/** @param {Member} member */
function memberRow({ name, role, report }) {
  const { write, fsync, round_trips = {}, queue, apply, cpu_wait } = report ?? {};
  const [farthest] = Object.values(round_trips).sort((one, other) => Number(other.typical_us ?? 0) - Number(one.typical_us ?? 0));
  const made = row(name, report ? role : element('span', { class: 'unwell' }, 'no report'));
  for (const timing of [write, fsync, farthest, queue, apply, cpu_wait]) {
    made.append(element('td', { class: 'number' }, timing ? `${milliseconds(timing.typical_us)} / ${milliseconds(timing.worst_us)}` : '–'));
  }
  return made;
}

/** @param {Finding} finding */
function card({ check, is_critical, members = [], cause, remedy }) {
  const where = members.length > 0 ? element('small', {}, ` on ${members.join(', ')}`) : '';
  const steps = remedy.split('`').map((part, at) => (at % 2 === 1 ? element('code', {}, part) : part));
  return element(
    'div',
    { class: is_critical ? 'alarm' : 'alarm warning' },
    element('h2', {}, `${is_critical ? 'Critical' : 'Warning'}: ${check}`, where),
    element('dl', {}, element('dt', {}, 'Cause'), element('dd', {}, cause), element('dt', {}, 'Remedy'), element('dd', {}, ...steps)),
  );
}

export async function show() {
  running.abort();
  const { signal } = (running = new AbortController());
  status.textContent = 'Measuring all members for three seconds…';
  try {
    const { members = [], findings = [] } = await ask('console/api/diagnose', REQUEST, /** @type {any} */ (signal));
    find('#timings tbody').replaceChildren(...members.map(memberRow));
    find('#findings').replaceChildren(...findings.map(card));
    results.hidden = false;
    status.textContent = `${findings.length || 'No'} finding${findings.length === 1 ? '' : 's'} at ${new Date().toLocaleTimeString()}.`;
  } catch (failure) {
    if (signal.aborted) return;
    const { message } = /** @type {Error} */ (failure);
    results.hidden = true;
    status.textContent = `Cannot run the checks: ${message}.${message.includes('denied') ? ' They require the root role.' : ''}`;
  }
}

find('#diagnose').addEventListener('click', show);
