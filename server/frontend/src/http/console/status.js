// @ts-check
// The parts of the overview that need no login, because they come from /metrics: quota use and the loss of quorum.

import { element, find, hexId, row, showRows } from './element.js';
import { total } from './metrics.js';
import { size } from './size.js';

const WARNING_SHARE = 0.8;

/** @typedef {Map<string, { labels: Record<string, string>, value: number }[]>} Metrics */
/** @typedef {{ metrics: Metrics, others: Map<string, { term: string }>, members: unknown }} Pulse */

/** @param {Pulse} pulse */
export const hasLeader = ({ metrics }) => total(metrics, 'etcd_server_has_leader') !== 0;

/** @param {Metrics} metrics */
function showQuota(metrics) {
  const [used, quota] = ['etcd_mvcc_db_total_size_in_use_in_bytes', 'etcd_server_quota_backend_bytes'].map((name) => total(metrics, name));
  const [bar, text] = [find('#quota progress'), find('#quota span')];
  bar.hidden = !(quota > 0);
  if (quota > 0) bar.value = used / quota;
  text.textContent = quota > 0 ? `${size(used)} of ${size(quota)} (${Math.floor((100 * used) / quota)}%)` : `${size(used)}, no quota`;
  text.className = quota > 0 && used / quota >= WARNING_SHARE ? 'unwell' : '';
}

/**
 * Without a login, members are known only by their IDs.
 * @param {Pulse} pulse
 */
function showMemberIds({ metrics, others }) {
  const self = metrics.get('etcd_server_id')?.[0].labels.server_id ?? '';
  const terms = new Map(Array.from(others, ([id, { term }]) => [hexId(id), Number(term)]));
  const known = (metrics.get('etcd_network_known_peers') ?? []).filter(({ value }) => value > 0).map(({ labels }) => labels.Remote);
  /** @param {boolean} isUp */
  const mark = (isUp) => element('span', { class: isUp ? 'well' : 'unwell' }, isUp ? 'responding' : 'unreachable');
  const peers = known.filter((id) => id !== self).map((id) => row(id, '', terms.get(id) ?? '', '', mark(terms.has(id)), ''));
  const name = element('span', {}, self, element('small', {}, ' this member'));
  showRows(find('#members tbody'), [row(name, '', '', '', mark(true), ''), ...peers]);
  find('#members-note').textContent = 'Names, roles and URLs need a login.';
}

/** @param {Pulse} pulse */
export function showStatus(pulse) {
  showQuota(pulse.metrics);
  find('#degraded').hidden = !(total(pulse.metrics, 'detcd_cluster_degraded') > 0);
  find('#no-quorum').hidden = hasLeader(pulse);
  if (!pulse.members && (!hasLeader(pulse) || !find('#members tbody').hasChildNodes())) showMemberIds(pulse);
}
