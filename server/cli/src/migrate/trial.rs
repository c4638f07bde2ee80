//! The periodic report of a trial: the lag, a comparison of the keys, and what each cluster costs.

use super::copy_auth::AuthCopy;
use super::follow::{Follower, Lag};
use super::gate;
use super::verify::{Keys, compare_keys};
use crate::remote::cluster::{Cluster, Endpoints};
use crate::remote::error::Error;
use crate::remote::progress::Progress;
use crate::table::{self, bytes_for_people};
use detcd_member::pb::detcdpb::GateRequest;
use detcd_member::url::Url;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A comparison reads all of the source's data, so it takes at most one part in this many of the time.
const COMPARISON_SHARE: u32 = 20;
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Trial {
    interval: Duration,
    pub(super) report_at: Instant,
    compare_at: Instant,
    /// Each member's CPU time at its first report, and when that was.
    cpu: BTreeMap<Url, (f64, Instant)>,
}

/// What one member uses.
struct Usage {
    memory_bytes: u64,
    disk_bytes: u64,
    cpu_secs: f64,
}

impl Trial {
    pub(super) fn new(interval: Duration) -> Trial {
        let now = Instant::now();
        Trial { interval, report_at: now, compare_at: now + interval, cpu: BTreeMap::new() }
    }

    /// Fails if the keys differ.
    pub(super) async fn report(
        &mut self,
        follower: &mut Follower,
        [source, target]: [&Endpoints; 2],
        auth: &mut AuthCopy<'_>,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        let Lag { revisions, duration } = follower.catch_up(progress).await?;
        let mut text = format!(
            "revision {}; lag: {revisions} revisions, {} ms",
            follower.revision(),
            duration.as_millis()
        );
        if Instant::now() >= self.compare_at {
            let began = Instant::now();
            text = format!("{text}; {}", compare(follower, progress).await?);
            auth.run_or_reconnect(progress).await?;
            self.compare_at = began + began.elapsed() * COMPARISON_SHARE;
        }
        let rows = vec![self.row("source", source).await, self.row("target", target).await];
        progress.say(&format!(
            "{text}\n{}",
            table::plain(&["cluster", "members", "memory", "disk", "cpu"], rows)
        ));
        self.report_at = Instant::now() + self.interval;
        Ok(())
    }

    /// The sums over the members that respond. CPU time is given in percent of one core, since the first report, because
    /// a member may count only whole seconds.
    async fn row(&mut self, name: &str, endpoints: &Endpoints) -> Vec<String> {
        let usages = join_all(endpoints.urls().iter().map(|url| usage(endpoints, url))).await;
        let (mut members, mut memory_bytes, mut disk_bytes, mut cores) = (0, 0, 0, None);
        for (url, usage) in endpoints.urls().iter().zip(usages) {
            let Some(usage) = usage else { continue };
            (members, memory_bytes, disk_bytes) =
                (members + 1, memory_bytes + usage.memory_bytes, disk_bytes + usage.disk_bytes);
            // A restart resets the counter.
            match self.cpu.get(url).filter(|(first_secs, _)| *first_secs <= usage.cpu_secs) {
                Some((first_secs, at)) => {
                    *cores.get_or_insert(0.0) += (usage.cpu_secs - first_secs) / at.elapsed().as_secs_f64();
                }
                None => _ = self.cpu.insert(url.clone(), (usage.cpu_secs, Instant::now())),
            }
        }
        let cpu = cores.map_or("-".to_owned(), |cores: f64| format!("{:.1}%", 100.0 * cores));
        vec![
            name.to_owned(),
            members.to_string(),
            bytes_for_people(memory_bytes),
            bytes_for_people(disk_bytes),
            cpu,
        ]
    }
}

async fn compare(follower: &mut Follower, progress: &mut Progress) -> Result<String, Error> {
    // Hashes are equal only after the same compaction.
    follower.sync(false).await?;
    let (Follower { source, target, .. }, revision) = (&*follower, follower.revision());
    match compare_keys((source, revision), (target, revision), progress).await? {
        Keys::EqualHash(hash) => Ok(format!("both have the hash {hash}")),
        Keys::Equal => Ok("both have the same keys".to_owned()),
        Keys::Different(difference) => Err(Error::Fatal(format!(
            "the clusters differ at revision {revision}: {}",
            difference.with_remedy()
        ))),
    }
}

/// Tells the shadow that the trial runs, for `detcd doctor`. It does not return.
pub(super) async fn announce(shadow: Cluster) -> Infallible {
    loop {
        _ = gate::request(&shadow, GateRequest { is_trial: true, ..GateRequest::default() }).await;
        sleep(ANNOUNCE_INTERVAL).await;
    }
}

/// `None` if the member's metrics cannot be read.
async fn usage(endpoints: &Endpoints, url: &Url) -> Option<Usage> {
    let text = endpoints.metrics(url).await?;
    let metric = |name: &str| {
        text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse::<f64>().ok())
    };
    // In detcd, that metric is the size of the data. Its files are larger, unless recent writes are only in the WAL.
    let disk_bytes = match text.contains("\ndetcd_") {
        true => measured_disk_bytes(&endpoints.connect_to(url).await.ok()?).await,
        false => None,
    };
    Some(Usage {
        memory_bytes: metric("process_resident_memory_bytes")? as u64,
        disk_bytes: disk_bytes.max(metric("etcd_mvcc_db_total_size_in_bytes").map(|bytes| bytes as u64))?,
        cpu_secs: metric("process_cpu_seconds_total")?,
    })
}

async fn measured_disk_bytes(member: &Cluster) -> Option<u64> {
    let request = GateRequest { measures_disk: true, ..GateRequest::default() };
    Some(gate::request(member, request).await.ok()??.member.disk_bytes)
}
