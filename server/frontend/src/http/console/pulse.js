// Asks the member how it is, every two seconds, for as long as the page is open.

import { parse } from './metrics.js';
import { ask, session, text } from './member.js';

const EVERY_MS = 2_000;
/** Figures wait no longer than this for what is told with them: a member that has just lost its quorum takes seconds to say so. */
const PATIENCE_MS = 2_000;

/**
 * Calls `tell` with each answer: `at`, `metrics`, `health` and `others` (how the other members are), which everybody may know,
 * and `status`, `members` and `alarms`, which are null until somebody has logged in who may, and where they did not come in time. With null where the member does not answer.
 */
export function start(tell) {
  let waiting;
  const beat = async () => {
    clearTimeout(waiting);
    tell(await once().catch(() => null));
    clearTimeout(waiting);
    waiting = setTimeout(beat, EVERY_MS);
  };
  session.addEventListener('logged-in', beat);
  session.addEventListener('logged-out', beat);
  beat();
}

async function once() {
  const signal = AbortSignal.timeout(PATIENCE_MS);
  const metrics = parse(await text('metrics', signal));
  const at = performance.now();
  const [health, others, known] = await Promise.all([howItIs(signal), howOthersAre(signal), whatItKnows(signal)]);
  return { at, metrics, health, others, ...known };
}

/** Those that answer this member, by their ids. */
async function howOthersAre(signal) {
  try {
    return new Map(JSON.parse(await text('console/members', signal)).map((other) => [other.id, other]));
  } catch (error) {
    if (error instanceof TypeError) throw error;
    return new Map();
  }
}

async function howItIs(signal) {
  try {
    return JSON.parse(await text('health', signal));
  } catch (error) {
    if (error instanceof TypeError) throw error;
    return { health: 'false', reason: 'health check timed out' };
  }
}

async function whatItKnows(signal) {
  // One after the other: the first refusal says enough.
  let [status, members, alarms] = [null, null, null];
  try {
    status = await ask('maintenance/status', {}, signal);
    ({ members } = await ask('cluster/member/list', {}, signal));
    // Alarms are the cluster's: without a leader nobody answers.
    if ((status.leader ?? '0') !== '0') ({ alarms = [] } = await ask('maintenance/alarm', {}, signal));
  } catch (error) {
    if (error instanceof TypeError) throw error;
  }
  return { status, members, alarms };
}
