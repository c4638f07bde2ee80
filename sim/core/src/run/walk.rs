//! A final phase: a random walk over the whole API, on a new cluster, compared with an exact model.
//!
//! The concurrent workloads cannot know the state that a request observes, so their checkers accept most
//! errors. Here one request runs at a time and faults come between requests, so every response has exactly
//! one correct value. Each kind of state is carried through restarts, leader changes, snapshots and repairs,
//! and is then read back.

mod access;
mod alarms;
mod faults;
mod lag;
mod leases;
mod members;
mod recipes;
mod store;
mod tokens;
mod watches;

use super::accidents::Scenario;
use super::{Run, RunHandles};
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::random::Stream;
use crate::swarm::{SizeGroup, Swarm};
use crate::workload::client::Client;
use crate::workload::keys::everything;
use detcd_engine::request::{Alarm, RangeRequest, Reply, Request, RequestError};
use detcd_engine::simulation::{Tunable, retune};
use detcd_proptests::reference;
use madsim::time::sleep;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

const RUNS_PER_MILLION: u32 = 300_000;
const STEPS: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The store's quota. Only `fill_quota` reaches it.
const QUOTA_BYTES: u64 = 128 * 1024;

struct Walk {
    run: Run,
    stream: Stream,
    /// Draws keys, values and transactions as the concurrent workloads do.
    client: Client,
    /// The members that can be reached.
    present: Vec<usize>,
    model: reference::Cluster,
    alarms: BTreeSet<Alarm>,
    /// `None` while auth is disabled.
    tokens: Option<tokens::Tokens>,
}

impl Run {
    pub(super) async fn walk_matches_model(&self, handles: &RunHandles) -> Result<(), String> {
        let mut stream = self.swarm.seed.stream("walk");
        if !stream.happens(RUNS_PER_MILLION) {
            return Ok(());
        }
        let mut scenario = Scenario::new(self, self.swarm.seed.stream("walk/cluster"), handles);
        let run = scenario.configured_cluster(|swarm| configure(swarm, &self.swarm, &mut stream));
        retune(Tunable::AlarmClearMs, Some(500));
        let present = Vec::from_iter(0..run.cluster.size());
        present.iter().for_each(|place| run.cluster.start(*place));
        let client = run.client(0, &Arc::new(run.swarm.load.clone()), None);
        let (model, alarms) = Default::default();
        Walk { run, stream, client, present, model, alarms, tokens: None }.run().await
    }
}

/// Configures the walk's cluster. Its log is short, so that a few requests cause checkpoints and snapshots.
fn configure(swarm: &mut Swarm, outer: &Swarm, stream: &mut Stream) {
    swarm.small_sizes = [&outer.small_sizes[..], &[SizeGroup::Snapshots, SizeGroup::CatchUpEntries]].concat();
    // Without pre-vote, a member that returns would depose the leader during a request.
    swarm.skips_pre_votes = false;
    (swarm.load.keys, swarm.load.value_bytes_max) = (6, 100);
    let knobs = &mut swarm.knobs;
    (knobs.log_bytes_max, knobs.snapshot_commands_min) = (1024, stream.pick(&[3, 20]));
    (knobs.quota_bytes, knobs.wal_segment_bytes) = (QUOTA_BYTES, stream.pick(&[4096, 65_536]));
}

impl Walk {
    async fn run(mut self) -> Result<(), String> {
        self.wait_until_ready().await?;
        if self.stream.happens(500_000) {
            self.enable_auth().await?;
        }
        for _ in 0..STEPS {
            self.send_some_requests().await?;
            match self.stream.index(12) {
                0 | 1 => self.interrupt().await?,
                2 => self.let_a_follower_lag().await?,
                3 => self.corrupt_a_follower().await?,
                4 => self.raise_and_disarm_alarm().await?,
                5 => self.fill_quota().await?,
                6 => self.keep_lease_alive().await?,
                7 => self.race_with_expiry().await?,
                8 | 9 => self.watch_with_different_options().await?,
                10 => self.corrupt_newest_manifests().await?,
                _ => self.request_invalid_membership_change().await?,
            }
            let place = self.any_member();
            self.audit(place).await?;
        }
        self.compare_at_bounds().await?;
        for _ in 0..2 {
            self.use_lagging_member().await?;
        }
        let place = self.any_member();
        self.audit(place).await?;
        // The model does not cover the remaining steps, so they run last.
        self.observe_election().await?;
        self.use_ended_leadership().await?;
        self.contend_for_lock().await?;
        self.remove_members().await?;
        self.request_removal_of_needed_member().await?;
        self.close_crowded_watch_stream().await?;
        if self.tokens.is_some() {
            self.change_permissions().await?;
        }
        self.request_promotion_of_absent_learner().await
    }

    async fn send_some_requests(&mut self) -> Result<(), String> {
        for _ in 0..self.stream.within(2..14) {
            if self.tokens.is_some() && self.stream.happens(200_000) {
                self.change_credentials().await?;
            } else {
                let request = self.draw_request();
                self.apply(request).await?;
            }
        }
        Ok(())
    }

    /// Compares the whole state of a member with the model.
    async fn audit(&mut self, place: usize) -> Result<(), String> {
        self.audit_store(place).await?;
        self.audit_leases(place).await?;
        self.audit_alarms(place).await?;
        self.audit_tokens(place).await
    }

    fn any_member(&mut self) -> usize {
        self.stream.pick(&self.present)
    }

    /// Waits until every present member follows a leader.
    async fn wait_until_ready(&self) -> Result<(), String> {
        for place in &self.present {
            let count = RangeRequest { count_only: true, ..RangeRequest::of(everything()) };
            self.run.must_succeed(*place, Request::Range(count)).await?;
        }
        Ok(())
    }

    /// Waits until every present member's log has the latest applied entry, because a member that skips a
    /// request by installing a snapshot cannot return its result. Does not wait for apply, so requests still
    /// reach lagging members.
    async fn wait_for_logs(&self) {
        let (cluster, deadline) = (&self.run.cluster, simulated_now() + self.run.recovery());
        let newest = cluster.agreement().newest();
        let lags = |place: &usize| cluster.handle(*place).is_none_or(|it| it.status().last_index < newest);
        while self.present.iter().any(lags) && simulated_now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends a request once.
    async fn send(&self, place: usize, request: Request) -> Result<Reply, RequestError> {
        self.wait_for_logs().await;
        let lane = "walk";
        self.run.trace.begins(lane, "call", format_args!("at m{place}: {request:?}"));
        let result = match self.run.cluster.handle(place) {
            Some(member) => member.request(request, false).await,
            None => Err(RequestError::Stopped),
        };
        self.run.trace.ends(
            lane,
            if result.is_ok() { "done" } else { "refused" },
            format_args!("{result:?}"),
        );
        result
    }

    /// Sends a request that must succeed at the first attempt.
    async fn send_valid(&self, place: usize, request: Request) -> Result<Reply, String> {
        let failed = |error| Promise::Model.broken(format!("member {place} rejected {request:?}: {error}"));
        self.send(place, request.clone()).await.map_err(failed)
    }
}

fn require_equal<T: Debug + PartialEq>(subject: impl Debug, found: T, expected: T) -> Result<(), String> {
    if found == expected {
        return Ok(());
    }
    Err(Promise::Model.broken(format!("{subject:?} gave {found:?} instead of {expected:?}")))
}
