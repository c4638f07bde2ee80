//! Measures this member for one interval, by sampling its metrics while it sends test writes.

use crate::callers::Proof;
use crate::clock::{BoxFuture, Stopwatch, steady_ms, unix_ms};
use crate::handle::MemberHandle;
use crate::pb::detcdpb::{ClientLoad, HeaviestClient, MemberReport, Timing, TopRequest};
use bytes::Bytes;
use detcd_engine::gate::Phase;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{AlarmKind, DeleteRangeRequest, Request};
use futures_util::future::join;
use prometheus::Histogram;
use std::ops::RangeInclusive;

pub(crate) const INTERVALS_MS: RangeInclusive<u32> = 1000..=60_000;
const SAMPLE_MS: u64 = 20;
/// The timer resolution. This much of a sleep's overshoot is not counted as waiting for the CPU.
const TIMER_US: u64 = 2000;
const WRITE_PAUSE_MS: u64 = 250;
const STALLED_WRITE_US: u64 = 1_000_000;

/// Samples a histogram periodically, and keeps the mean of the new observations in each period that had any.
struct Series {
    histogram: Histogram,
    count: u64,
    sum_secs: f64,
    means_us: Vec<u64>,
}

impl Series {
    fn new(histogram: &Histogram) -> Series {
        let (count, sum_secs) = (histogram.get_sample_count(), histogram.get_sample_sum());
        Series { histogram: histogram.clone(), count, sum_secs, means_us: Vec::new() }
    }

    fn sample(&mut self) {
        let (count, sum_secs) = (self.histogram.get_sample_count(), self.histogram.get_sample_sum());
        // Check both, because the count and the sum are not updated atomically.
        if count > self.count && sum_secs > self.sum_secs {
            self.means_us.push(((sum_secs - self.sum_secs) * 1e6) as u64 / (count - self.count));
            (self.count, self.sum_secs) = (count, sum_secs);
        }
    }
}

/// Summarizes the samples. The typical value is the lower median, so that a single outlier does not cause a
/// finding.
fn timing(mut samples_us: Vec<u64>) -> Option<Timing> {
    samples_us.sort_unstable();
    Some(Timing { worst_us: *samples_us.last()?, typical_us: samples_us[(samples_us.len() - 1) / 2] })
}

fn micros(since: Stopwatch) -> u64 {
    since.elapsed().as_micros() as u64
}

#[derive(Default)]
struct TestWrites {
    took_us: Vec<u64>,
    pending: Option<Stopwatch>,
    error: String,
}

impl TestWrites {
    /// Sends test writes until dropped, because an idle cluster would show no disk latency. Each deletes an
    /// empty range, which is written to every WAL but changes nothing.
    async fn run(&mut self, member: &MemberHandle) {
        let member = member.on_behalf_of(Proof::OfTheProcess);
        let is_shadow = member.take_over().gate().is_some_and(|gate| gate.phase == Phase::Shadow);
        let member = if is_shadow { member.for_replay() } else { member.for_migration() };
        loop {
            // Skip the write on witnesses and learners, which accept none, and during an alarm, as the disk
            // may be full.
            let status = member.status();
            if !member.me.is_witness()
                && !status.is_learner
                && status.alarms.is_empty()
                && status.leader.is_some()
            {
                let key = Bytes::from_static(b"doctor");
                let delete = DeleteRangeRequest { range: KeyRange::parse(key.clone(), key), prev_kv: false };
                let began = *self.pending.insert(Stopwatch::start());
                match member.request(Request::DeleteRange(delete), true).await {
                    Ok(_) => self.took_us.push(micros(began)),
                    Err(error) => self.error = error.to_string(),
                }
                self.pending = None;
            }
            member.clock.sleep_until(member.clock.now().plus_ms(WRITE_PAUSE_MS)).await;
        }
    }
}

/// Measures this member and builds its report. Returns after `interval_ms`, even if the disk hangs or there
/// is no quorum.
pub(crate) fn report(member: &MemberHandle, interval_ms: u32) -> BoxFuture<'_, MemberReport> {
    Box::pin(async move {
        let recording = member.diagnostics.activity.start(TopRequest::default());
        let (mut writes, mut free_bytes) = (TestWrites::default(), [None; 2]);
        let measure_space = async {
            let Some((_, files)) = member.diagnostics.host.get() else { return };
            for (dir, free_bytes) in [&files.snap, &files.wal.dir].into_iter().zip(&mut free_bytes) {
                *free_bytes = files.disk.free_bytes(dir).await.ok().flatten();
            }
        };
        let sampled = tokio::select! {
            biased;
            sampled = sample_metrics(member, interval_ms.into()) => sampled,
            _ = join(measure_space, writes.run(member)) => unreachable!("the test writes do not end"),
        };
        // The elapsed time of an unfinished write is only a lower bound, so include it only if it is the
        // slowest.
        let pending_us = writes.pending.map(micros).filter(|us| writes.took_us.iter().all(|took| took < us));
        if writes.took_us.is_empty() && pending_us >= Some(STALLED_WRITE_US) {
            writes.error = "it did not finish within the interval".to_owned();
        } else {
            writes.took_us.extend(pending_us);
        }
        let heaviest = recording.and_then(|recording| recording.finish().clients.into_iter().next());
        let (status, storage) = (member.status(), &member.metrics.storage);
        let has_alarm = |kind| status.alarms.iter().any(|alarm| alarm.kind == kind);
        let backup_ms = member.diagnostics.timeline().backup_ms;
        let archive_due_ms = member.diagnostics.timeline().archive_due_ms;
        let trial_ms = member.diagnostics.timeline().trial_ms;
        MemberReport {
            is_shadow: member.take_over().gate().is_some_and(|gate| gate.phase == Phase::Shadow),
            trial_age_ms: trial_ms.map(|trial_ms| steady_ms().abs_diff(trial_ms)),
            configuration: member.diagnostics.host.get().map(|(host, _)| host.configuration()),
            leader: status.leader.map_or(0, |leader| leader.0),
            term: status.term,
            applied_index: status.applied,
            write: timing(writes.took_us),
            write_error: writes.error,
            disk_wait_ms: member.health().blocked_ms(),
            heaviest_client: heaviest.map(|client| rates(client, sampled.elapsed_ms)),
            is_auth_enabled: status.auth_enabled,
            has_nospace_alarm: has_alarm(AlarmKind::NoSpace),
            has_corrupt_alarm: has_alarm(AlarmKind::Corrupt),
            has_conflict: member.health().has_conflict,
            damaged_values: member.damaged_values() as u64,
            compacted_revision: status.compacted_revision,
            used_bytes: status.state_bytes,
            live_bytes: status.live_bytes,
            quota_bytes: if status.quota_bytes == u64::MAX { 0 } else { status.quota_bytes },
            index_bytes: storage.index_bytes.get().cast_unsigned(),
            index_limit_bytes: storage.index_limit_bytes.get().cast_unsigned(),
            free_disk_bytes: free_bytes[0],
            free_wal_bytes: free_bytes[1],
            backup_age_ms: backup_ms.map(|backup_ms| steady_ms().abs_diff(backup_ms)),
            archive_overdue_ms: archive_due_ms.map(|due_ms| steady_ms() - due_ms),
            unix_ms: unix_ms(),
            ..sampled
        }
    })
}

async fn sample_metrics(member: &MemberHandle, interval_ms: u64) -> MemberReport {
    let (clock, metrics) = (&member.clock, &member.metrics);
    let peers = member.members().await.unwrap_or_default().into_keys().filter(|peer| *peer != member.me);
    let mut links: Vec<_> =
        peers.map(|peer| (peer.0, Series::new(&metrics.peers.round_trips(peer)))).collect();
    let mut series =
        [&metrics.disk.wal_fsync, &metrics.storage.admission_wait, &metrics.tasks.turn].map(Series::new);
    let (began, busy_secs) = (clock.now(), metrics.tasks.turn.get_sample_sum());
    let (mut delays_us, mut settled_index, mut elapsed_ms) = (Vec::new(), 0, 0);
    let mut memory_waiters = Vec::new();
    // Run slightly longer than requested, so that even the shortest interval includes a ping.
    while elapsed_ms < interval_ms + 5 * SAMPLE_MS {
        if elapsed_ms <= interval_ms / 2 {
            settled_index = member.status().committed;
        }
        let slept = Stopwatch::start();
        clock.sleep_until(clock.now().plus_ms(SAMPLE_MS)).await;
        delays_us.push(micros(slept).saturating_sub(1000 * SAMPLE_MS + TIMER_US));
        series.iter_mut().chain(links.iter_mut().map(|(_, link)| link)).for_each(Series::sample);
        memory_waiters.push(member.memory().waiting() as u64);
        elapsed_ms = clock.now().ms_since(began);
    }
    let [fsync, queue, apply] = series.map(|series| timing(series.means_us));
    memory_waiters.sort_unstable();
    // Use the mean, because a throttled process sees no delay until its CPU quota is used up.
    let typical_us = delays_us.iter().sum::<u64>() / delays_us.len() as u64;
    MemberReport {
        settled_index,
        elapsed_ms,
        memory_waiters: memory_waiters[memory_waiters.len() / 2],
        fsync,
        queue,
        apply,
        cpu_wait: timing(delays_us).map(|timing| Timing { typical_us, ..timing }),
        round_trips: links
            .into_iter()
            .filter_map(|(peer, link)| Some((peer, timing(link.means_us)?)))
            .collect(),
        main_loop_busy_percent: ((metrics.tasks.turn.get_sample_sum() - busy_secs) * 1e5 / elapsed_ms as f64)
            as u32,
        ..MemberReport::default()
    }
}

fn rates(ClientLoad { address, user, load }: ClientLoad, elapsed_ms: u64) -> HeaviestClient {
    let load = load.unwrap_or_default();
    HeaviestClient {
        address,
        user,
        requests_per_second: (load.requests() * 1000).div_ceil(elapsed_ms),
        received_bytes_per_second: load.received_bytes * 1000 / elapsed_ms,
        evaluation_percent: (load.evaluation_us / 10 / elapsed_ms) as u32,
    }
}
