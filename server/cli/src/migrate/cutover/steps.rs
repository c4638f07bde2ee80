//! Carries out the steps of a cutover. The caller limits their time, so a step that waits for something just keeps trying.

use super::members::Members;
use super::operator::START_FLAG;
use super::review::{self, Reviewed};
use super::{Options, operator};
use crate::migrate::copy_auth::AuthCopy;
use crate::migrate::follow::{Follower, Lag};
use crate::migrate::gate::{self, Claim};
use crate::migrate::preflight;
use crate::remote::cluster::{Cluster, Endpoints};
use crate::remote::error::{At, Error};
use crate::remote::progress::Progress;
use bytes::Bytes;
use detcd_engine::cutover::{Cutover, Direction, Outcome, Step};
use detcd_engine::gate::Gate;
use detcd_engine::ids::ClusterId;
use detcd_member::pb::DeleteRangeRequest;
use detcd_member::pb::detcdpb::HoldAddressesResponse;
use futures_util::future::try_join_all;
use std::cell::Cell;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::Streaming;

pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// A member that is silent for this long is given up for the next one.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// A lag is too large once it has failed to shrink this often.
const SETBACKS_MAX: u32 = 5;
const EMPTY_WRITES_AT_ONCE: u64 = 256;

/// The state in which the source must stay.
#[derive(Clone, Copy, Debug)]
pub(super) struct Drained {
    pub(super) revision: i64,
    pub(super) auth: (bool, Option<u64>),
}

pub(super) struct Steps<'a> {
    pub(super) source: &'a Endpoints,
    pub(super) target: &'a Endpoints,
    pub(super) options: &'a Options,
    pub(super) direction: Direction,
    /// The cluster that has the gate.
    pub(super) cluster: ClusterId,
    granted: mpsc::UnboundedSender<i64>,
    pub(super) progress: Progress,
    pub(super) reviewed: Option<Reviewed>,
    /// What `CatchUp` leaves for `Drain`.
    pub(super) replay: Option<(Follower, AuthCopy<'a>)>,
    drained: Option<Drained>,
    /// The members keep their addresses while these are open.
    pub(super) holds: Vec<Streaming<HoldAddressesResponse>>,
    /// A member of etcd at its public address, from `Identify`.
    pub(super) etcd: Option<Cluster>,
    /// What the current step last waited for.
    obstacle: Cell<Option<String>>,
}

impl<'a> Steps<'a> {
    pub(super) fn new(
        [source, target]: [&'a Endpoints; 2],
        options: &'a Options,
        (direction, cluster): (Direction, ClusterId),
        granted: mpsc::UnboundedSender<i64>,
        progress: Progress,
    ) -> Steps<'a> {
        let (reviewed, replay, drained, holds, etcd, obstacle) = Default::default();
        Steps {
            source,
            target,
            options,
            direction,
            cluster,
            granted,
            progress,
            reviewed,
            replay,
            drained,
            holds,
            etcd,
            obstacle,
        }
    }

    pub(super) fn waits_for(&self, obstacle: String) {
        self.obstacle.set(Some(obstacle));
    }

    pub(super) fn take_obstacle(&self) -> Option<String> {
        self.obstacle.take()
    }

    fn claim(&self, gate: Gate) -> Claim {
        Claim { direction: self.direction, gate, cluster: self.cluster }
    }

    pub(super) fn gated(&self) -> &'a Endpoints {
        if self.direction == Direction::Forward { self.target } else { self.source }
    }

    pub(super) fn reviewed(&self) -> &Reviewed {
        self.reviewed.as_ref().expect("the review comes first")
    }

    pub(super) fn drained(&self) -> Drained {
        self.drained.expect("draining comes first")
    }

    pub(super) async fn carry_out(&mut self, cutover: &Cutover) -> Result<Outcome, Error> {
        self.obstacle.take();
        let claim = self.claim(cutover.gate());
        if let Some(wanted) = cutover.wanted_gate() {
            let report = self.at_detcd(async |detcd| gate::require(detcd, Some(wanted)).await).await?;
            return Ok(Outcome::Gate(report.gate));
        }
        match cutover.step() {
            Step::Review => return self.review(cutover).await,
            Step::Recall => return self.recall().await,
            Step::Identify => return self.identify(cutover).await,
            Step::Compare => return self.compare(cutover.revision_min(), claim).await,
            Step::Confirm => self.confirm_restart().await,
            Step::CatchUp => self.catch_up(claim).await,
            Step::Fence => claim.fence(self.reviewed().source.any()).await,
            Step::Drain => self.drain(claim).await,
            Step::Record(record) => self.record(record, claim).await,
            Step::Stop => self.stop_source(claim).await,
            Step::TakeAddresses => self.take_addresses(claim).await,
            Step::Restart => self.restart(cutover).await,
            Step::FenceWrongCluster => claim.fence(self.identified()).await,
            Step::Unfence => self.unfence(claim).await,
            Step::Forget => self.forget(claim).await,
            other => unreachable!("{other:?} sets the gate or ends the run"),
        }
        .map(|()| Outcome::Succeeded)
    }

    /// Repeats a call at the cluster with the gate. A reviewed connection saves a handshake and a login while clients wait.
    pub(super) async fn at_detcd<T>(
        &self,
        call: impl AsyncFn(&Cluster) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let known = self.reviewed.as_ref().map(|reviewed| match self.direction {
            Direction::Forward => reviewed.target.any(),
            Direction::Back => reviewed.source.any(),
        });
        if let Some(member) = known
            && let Ok(Ok(result)) = timeout(ATTEMPT_TIMEOUT, call(member)).await
        {
            return Ok(result);
        }
        self.retry(async || call(&self.gated().connect().await?).await).await
    }

    /// Repeats an attempt until it succeeds or fails for good.
    pub(super) async fn retry<T>(&self, attempt: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
        loop {
            match timeout(ATTEMPT_TIMEOUT, attempt()).await {
                Ok(Err(Error::Unreachable(text) | Error::Transient(text, _))) => {
                    self.obstacle.set(Some(text))
                }
                Ok(result) => return result,
                Err(_) => self.obstacle.set(Some("a member does not respond".to_owned())),
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    pub(super) fn require_command(&self) -> Result<(), Error> {
        let (flag, command) = match self.direction {
            Direction::Forward => ("--stop-command", &self.options.stop_command),
            Direction::Back => (START_FLAG, &self.options.start_command),
        };
        if command.is_some() { Ok(()) } else { Err(Error::Fatal(format!("this switch needs {flag}"))) }
    }

    pub(super) async fn confirm(&self) -> Result<(), Error> {
        if self.options.is_confirmed { Ok(()) } else { operator::confirm().await }
    }

    async fn check_members(&mut self, source: Members, gate: Gate) -> Result<Reviewed, Error> {
        self.require_command()?;
        let target = Members::connect(self.target).await.map_err(needs_all_members)?;
        let reviewed =
            Reviewed::check(self.source, [source, target], self.claim(gate.next(gate.phase))).await?;
        preflight::warn_of_v2_keys(self.source, reviewed.source.any(), &self.progress).await?;
        self.progress.say(&reviewed.plan(self.direction, self.options));
        if self.direction == Direction::Back
            && let Some(warning) = review::restart_warning(self.target, &reviewed.target).await
        {
            self.progress.say(&warning);
        }
        Ok(reviewed)
    }

    /// `--dry-run`.
    pub(super) async fn preview(&mut self, gate: Gate) -> Result<String, Error> {
        let source = match Members::connect(self.source).await {
            Err(error)
                if matches!(
                    timeout(ATTEMPT_TIMEOUT, self.recall()).await,
                    Ok(Ok(Outcome::Recalled(Some(_), _)))
                ) =>
            {
                return Err(Error::Fatal(format!(
                    "{error}; a switch is unfinished, so run this without --dry-run, or with --abort"
                )));
            }
            source => source.map_err(needs_all_members)?,
        };
        let reviewed = self.check_members(source, gate).await?;
        let (source, target) = (reviewed.source.any(), reviewed.target.any());
        let (_, summary) = preflight::check_prefix(source, target, &mut self.progress).await?;
        Ok(format!("{summary}; nothing was changed"))
    }

    async fn review(&mut self, cutover: &Cutover) -> Result<Outcome, Error> {
        let source = match Members::connect(self.source).await {
            Err(error @ (Error::Unreachable(_) | Error::Transient(..))) => {
                self.waits_for(needs_all_members(error).to_string());
                return Ok(Outcome::SourceDown);
            }
            source => source?,
        };
        let reviewed = self.check_members(source, cutover.gate()).await?;
        if !cutover.is_confirmed() {
            self.confirm().await?;
        }
        let etcd = if self.direction == Direction::Forward { &reviewed.source } else { &reviewed.target };
        let outcome = Outcome::Reviewed(ClusterId(etcd.cluster_id));
        self.reviewed = Some(reviewed);
        Ok(outcome)
    }

    /// Connects again, because the operator may have taken longer than a token lasts, or auth has been copied.
    async fn follow(&mut self, claim: Claim) -> Result<Follower, Error> {
        let (source, target) =
            tokio::try_join!(Members::connect(self.source), Members::connect(self.target))?;
        let before = self.reviewed();
        if (source.cluster_id, target.cluster_id) != (before.source.cluster_id, before.target.cluster_id) {
            return Err(Error::Fatal("another cluster responds than the one in the plan".to_owned()));
        }
        let clusters = (source.any().clone(), target.any().clone());
        self.reviewed = Some(Reviewed { source, target, takes_over: before.takes_over });
        Follower::start(clusters, Some(claim), self.granted.clone(), &mut self.progress).await
    }

    async fn catch_up(&mut self, claim: Claim) -> Result<(), Error> {
        let (mut follower, mut auth) = (self.follow(claim).await?, AuthCopy::new([self.source, self.target]));
        if auth.run(&mut self.progress).await? {
            follower = self.follow(claim).await?;
        }
        let progress = &mut self.progress;
        follower.catch_up(progress).await?;
        follower.sync(true).await?;
        if auth.source_status().0 && self.direction == Direction::Back {
            raise_log_index(&mut follower, progress).await?;
        }
        let (mut least, mut setbacks) = (Duration::MAX, 0);
        loop {
            let Lag { revisions, duration } = follower.catch_up(progress).await?;
            if duration <= self.options.lag_max {
                break;
            }
            setbacks += u32::from(duration >= least);
            least = least.min(duration);
            if setbacks == SETBACKS_MAX {
                return Err(Error::Fatal(format!(
                    "the target does not keep up: it was {revisions} revisions and {duration:.2?} behind; lower the write rate, or \
                     accept a longer pause with --max-lag"
                )));
            }
        }
        self.replay = Some((follower, auth));
        Ok(())
    }

    async fn drain(&mut self, claim: Claim) -> Result<(), Error> {
        let members = &self.reviewed().source.all;
        let revisions =
            try_join_all(members.iter().map(|member| self.frozen_revision(&member.cluster, claim))).await?;
        let (mut follower, auth) = self.replay.take().expect("catching up comes first");
        follower.claim = Some(claim);
        follower.drain(&mut self.progress).await?;
        if revisions.iter().any(|revision| *revision != follower.revision()) {
            return Err(Error::Fatal(format!(
                "the source is still changing: its members were at {revisions:?}, and the target is at {}",
                follower.revision()
            )));
        }
        if !auth.is_current([&follower.source, &follower.target], &mut self.progress).await? {
            return Err(auth_changed());
        }
        if auth.source_status().0 && self.direction == Direction::Back {
            raise_log_index(&mut follower, &mut self.progress).await?;
        }
        self.drained = Some(Drained { revision: follower.revision(), auth: auth.source_status() });
        Ok(())
    }

    /// The revision of one member of the source, once it takes no more writes.
    async fn frozen_revision(&self, member: &Cluster, claim: Claim) -> Result<i64, Error> {
        if self.direction == Direction::Forward {
            return fenced_revision(member, claim).await;
        }
        loop {
            let report = gate::require(member, None).await?;
            if report.gate != claim.gate {
                return Err(gate::superseded());
            } else if !report.member.serves_addresses {
                return member.revision().await;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

pub(super) async fn fenced_revision(member: &Cluster, claim: Claim) -> Result<i64, Error> {
    if !claim.has_fenced(member).await? {
        return Err(Error::Fatal(
            "something has disarmed the source's fence; suspend any job that disarms alarms".to_owned(),
        ));
    }
    member.revision().await
}

pub(super) fn auth_changed() -> Error {
    Error::Fatal("users or roles have changed during the switch; run it again".to_owned())
}

fn needs_all_members(error: Error) -> Error {
    match error {
        Error::Unreachable(text) => {
            Error::Fatal(format!("{text}; a switch needs every member, so start or replace it"))
        }
        error => error,
    }
}

/// A simple token names a log index. etcd does not respond to a client whose token is ahead of its log, so that client would never
/// log in again.
async fn raise_log_index(follower: &mut Follower, progress: &mut Progress) -> Result<(), Error> {
    let wanted = follower.source.status().await?.raft_index;
    loop {
        let index = follower.target.status().await?.raft_index;
        if index >= wanted {
            return Ok(());
        }
        progress.update(|| {
            format!("raising the target's log index for the clients' tokens: {index} of {wanted}")
        });
        let nothing =
            DeleteRangeRequest { key: Bytes::from("b"), range_end: Bytes::from("a"), prev_kv: false };
        let write =
            async |_| follower.target.kv().delete_range(nothing.clone()).await.at(follower.target.name);
        try_join_all((0..(wanted - index).min(EMPTY_WRITES_AT_ONCE)).map(write)).await?;
        follower.catch_up(progress).await?;
    }
}
