// The first page: alarms, charts of the last minutes, and who the members are.

import { showAlarms } from './alarms.js';
import { Chart, WINDOW_MS, binary } from './chart.js';
import { count, element, find, hexId, row, showRows } from './element.js';
import { quantile, rate, total } from './metrics.js';
import { size } from './size.js';
import { showStatus } from './status.js';

/** Rates and quantiles are of this many readings together: of two alone they jump. */
const READINGS = 4;
const WITNESS_ID = /^e{10}.{6}$/;

const perSecond = (value) => (value < 10 && value % 1 !== 0 ? value.toFixed(1) : count(value));
/** Two digits: buckets tell no more. */
const milliseconds = (seconds) => `${Number((seconds * 1000).toPrecision(2))} ms`;

/** Each chart with what it shows, out of an older reading and the newest. */
const CHARTS = [
  [new Chart('Puts per second', perSecond, 10), (before, now) => rate(before, now, 'etcd_mvcc_put_total')],
  // By their calls: the ranges that are counted beside are also those of every health check.
  [
    new Chart('Gets per second', perSecond, 10),
    (before, now) => rate(before, now, 'grpc_server_handled_total', { grpc_service: 'etcdserverpb.KV', grpc_method: 'Range' }),
  ],
  [new Chart('Watch events per second', perSecond, 10), (before, now) => rate(before, now, 'etcd_debugging_mvcc_events_total')],
  [
    new Chart('Put latency (p99)', milliseconds, 0.001),
    (before, now) => quantile(0.99, before, now, 'etcd_server_request_duration_seconds', { type: 'Put' }),
  ],
  [
    new Chart('Disk sync latency (p99)', milliseconds, 0.001),
    (before, now) => quantile(0.99, before, now, 'etcd_disk_wal_fsync_duration_seconds'),
  ],
  [new Chart('Data size, including history', size, 1024, binary), (_, now) => total(now.metrics, 'etcd_mvcc_db_total_size_in_bytes')],
];

const readings = [];
const points = CHARTS.map(() => []);

find('#charts').append(...CHARTS.map(([chart]) => chart.figure));

/** Takes a pulse in. Charts go on while another page is looked at. */
export function show(pulse) {
  readings.push(pulse);
  if (readings.length > READINGS) readings.shift();
  if (readings.length > 1) {
    CHARTS.forEach(([chart, measure], at) => {
      const values = points[at];
      values.push({ at: pulse.at, value: measure(readings[0], pulse) });
      while (pulse.at - values[0].at > WINDOW_MS) values.shift();
      chart.draw(values);
    });
  }
  showStatus(pulse);
  if (pulse.members) showMembers(pulse);
  if (pulse.alarms) showAlarms(find('#alarms'), pulse.alarms, pulse.members, pulse.status.header.revision);
}

/** While the member is away nothing is measured, and what it counts begins anew. */
export function interrupt() {
  readings.length = 0;
  for (const values of points) if (values.length > 0) values.push({ at: performance.now(), value: null });
}

function showMembers({ members, status, others, health, metrics }) {
  const self = status.header.member_id;
  const leader = status.leader ?? '0';
  // What is applied elsewhere may be newer than what was committed when this member was asked.
  const lag = (applied) => Math.max(0, Number(status.raftIndex ?? 0) - Number(applied ?? 0));
  const sorted = members.toSorted((one, other) => (one.name ?? '').localeCompare(other.name ?? ''));
  const rows = sorted.map((member) => {
    const ofVoter = member.ID === leader ? 'leader' : leader === '0' ? 'voter' : 'follower';
    const role = WITNESS_ID.test(hexId(member.ID)) ? 'witness' : member.isLearner ? 'learner' : ofVoter;
    const name = element('span', { title: `id ${hexId(member.ID)}` }, member.name || 'not started yet');
    if (member.ID !== self) {
      const other = others.get(member.ID);
      // `detcd console` cannot query a witness, which has no client URL.
      if (!other && role === 'witness' && total(metrics, 'etcd_network_active_peers', { Remote: hexId(member.ID) }) > 0) {
        return row(name, role, '', '', mark(true, 'connected'), '');
      }
      if (!other) return row(name, role, '', '', mark(false, 'unreachable'), places(member));
      return row(name, role, Number(other.term), lag(other.applied), mark(true, 'responding'), places(member));
    }
    const here = element('span', {}, name, element('small', {}, ' this member'));
    const isWell = health.health === 'true';
    const state = mark(isWell, isWell ? 'healthy' : health.reason);
    return row(here, role, Number(status.raftTerm), lag(status.raftAppliedIndex), state, places(member));
  });
  showRows(find('#members tbody'), rows);
  find('#members-note').textContent =
    'Lag is the number of log entries that this member knows to be committed and the listed member has not applied.';
}

const mark = (isWell, text) => element('span', { class: isWell ? 'well' : 'unwell' }, text);

/** Where clients find it. Its own console is there too, if it is served there. Anybody may have written these URLs. */
function places({ clientURLs = [] }) {
  const links = clientURLs.map((url) =>
    /^https?:\/\//.test(url) ? element('a', { href: `${url}/console/`, rel: 'noreferrer' }, url) : element('span', {}, url),
  );
  return element('span', { class: 'list' }, ...links);
}
