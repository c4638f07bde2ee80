//! Carries out the steps of a cutover. The caller limits their time, so a step that waits for something just keeps trying.

use super::operator::START_FLAG;
use super::review::{self, Members, Reviewed};
use super::{Options, operator};
use crate::migrate::follow::{Follower, Lag};
use crate::migrate::gate::{self, Claim};
use crate::migrate::preflight;
use crate::migrate::verify::{Verifier, auth_status};
use crate::remote::cluster::{Cluster, Endpoints, ZERO};
use crate::remote::error::{At, Error};
use crate::remote::progress::Progress;
use bytes::Bytes;
use detcd_engine::cutover::{Cutover, Direction, Outcome, Step};
use detcd_engine::gate::{Gate, Phase};
use detcd_engine::ids::{ClusterId, MemberId};
use detcd_member::pb::detcdpb::HoldAddressesResponse;
use detcd_member::pb::watch_request::RequestUnion;
use detcd_member::pb::{DeleteRangeRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use detcd_member::url::Url;
use futures_util::future::{join_all, select_ok, try_join_all};
use futures_util::{StreamExt, stream};
use std::cell::Cell;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::Streaming;

const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// A member that is silent for this long is given up for the next one.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// Between two checks that the source is still fenced, while it stops.
const FENCE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A lag is too large once it has failed to shrink this often.
const SETBACKS_MAX: u32 = 5;
const EMPTY_WRITES_AT_ONCE: u64 = 256;

pub(super) struct Steps<'a> {
    source: &'a Endpoints,
    target: &'a Endpoints,
    options: &'a Options,
    direction: Direction,
    /// The cluster that has the gate.
    cluster: ClusterId,
    granted: mpsc::UnboundedSender<i64>,
    progress: Progress,
    reviewed: Option<Reviewed>,
    replay: Option<Replay>,
    /// The members keep their addresses while these are open.
    holds: Vec<Streaming<HoldAddressesResponse>>,
    /// A member of the target at its public address, after a switch back.
    started: Option<Cluster>,
    has_cancelled: bool,
    has_restarted: bool,
    /// What the current step last waited for.
    obstacle: Cell<Option<String>>,
}

/// What `CatchUp` leaves for `Drain`.
struct Replay {
    follower: Follower,
    verifier: Verifier,
    /// The source's, when auth was last compared.
    auth: (bool, Option<u64>),
}

impl<'a> Steps<'a> {
    pub(super) fn new(
        [source, target]: [&'a Endpoints; 2],
        options: &'a Options,
        (direction, cluster): (Direction, ClusterId),
        granted: mpsc::UnboundedSender<i64>,
        progress: Progress,
    ) -> Steps<'a> {
        let (reviewed, replay, holds, has_cancelled, has_restarted, obstacle) = Default::default();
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
            holds,
            started: None,
            has_cancelled,
            has_restarted,
            obstacle,
        }
    }

    pub(super) fn take_obstacle(&self) -> Option<String> {
        self.obstacle.take()
    }

    fn claim(&self, gate: Gate) -> Claim {
        Claim { direction: self.direction, gate, cluster: self.cluster }
    }

    fn gated(&self) -> &'a Endpoints {
        if self.direction == Direction::Forward { self.target } else { self.source }
    }

    fn reviewed(&self) -> &Reviewed {
        self.reviewed.as_ref().expect("the review comes first")
    }

    pub(super) async fn carry_out(&mut self, cutover: &Cutover) -> Result<Outcome, Error> {
        self.obstacle.take();
        let (step, claim) = (cutover.step(), self.claim(cutover.gate()));
        if let Some(wanted) = cutover.wanted_gate() {
            self.has_cancelled |= step == Step::Cancel;
            let set = async || Ok(gate::require(&self.gated().connect().await?, Some(wanted)).await?.gate);
            // A reviewed connection saves a handshake and a login while clients wait.
            let known = self.reviewed.as_ref().map(|reviewed| match self.direction {
                Direction::Forward => reviewed.target.any(),
                Direction::Back => reviewed.source.any(),
            });
            if let Some(member) = known
                && let Ok(Ok(report)) = timeout(ATTEMPT_TIMEOUT, gate::require(member, Some(wanted))).await
            {
                return Ok(Outcome::Gate(report.gate));
            }
            return self.retry(set).await.map(Outcome::Gate);
        }
        match step {
            Step::Review => return self.review(claim.gate).await,
            Step::Restart => self.restart_source().await,
            Step::CatchUp => self.catch_up(claim).await,
            Step::Fence => claim.fence(self.reviewed().source.any()).await,
            Step::Drain => self.drain(claim).await,
            Step::Stop => self.stop_source(claim).await,
            Step::TakeAddresses => self.take_addresses(claim).await,
            Step::Start => self.start_target().await,
            Step::Unfence if self.direction == Direction::Back => self.unfence_target(claim).await,
            Step::Unfence => self.retry(async || claim.unfence(&self.source.connect().await?).await).await,
            other => unreachable!("{other:?} sets the gate or ends the run"),
        }
        .map(|()| Outcome::Succeeded)
    }

    /// Repeats an attempt until it succeeds or fails for good.
    async fn retry<T>(&self, attempt: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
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

    async fn check_members(&mut self, source: Members, gate: Gate) -> Result<Reviewed, Error> {
        let (flag, command) = match self.direction {
            Direction::Forward => ("--stop-command", &self.options.stop_command),
            Direction::Back => (START_FLAG, &self.options.start_command),
        };
        if command.is_none() {
            return Err(Error::Fatal(format!("this switch needs {flag}")));
        }
        let target = Members::connect(self.target).await.map_err(needs_all_members)?;
        let reviewed = Reviewed::check(source, target, self.claim(gate.next(gate.phase))).await?;
        preflight::warn_of_v2_keys(self.source, reviewed.source.any(), &self.progress).await?;
        // Catching up checks this too, but only after the claim has ended the trial.
        let mut verifier = Verifier::new(reviewed.source.any().clone(), reviewed.target.any().clone());
        verifier.check_auth(&mut self.progress).await?;
        self.progress.say(&reviewed.plan(self.direction, self.options));
        Ok(reviewed)
    }

    /// `--dry-run`.
    pub(super) async fn preview(&mut self, gate: Gate) -> Result<String, Error> {
        let reviewed = self.check_members(Members::connect(self.source).await?, gate).await?;
        let (source, target) = (reviewed.source.any(), reviewed.target.any());
        let (_, summary) = preflight::check_prefix(source, target, &mut self.progress).await?;
        Ok(format!("{summary}; nothing was changed"))
    }

    async fn review(&mut self, gate: Gate) -> Result<Outcome, Error> {
        let source = match Members::connect(self.source).await {
            Err(error @ (Error::Unreachable(_) | Error::Transient(..)))
                if self.direction == Direction::Forward =>
            {
                if self.options.start_command.is_some() && !self.has_restarted {
                    return Ok(Outcome::SourceDown);
                }
                return Err(Error::Fatal(format!(
                    "{error}; start all its members, or pass --start-command. If an earlier run has fenced it, it stays so"
                )));
            }
            source => source.map_err(needs_all_members)?,
        };
        self.reviewed = Some(self.check_members(source, gate).await?);
        if !self.options.is_confirmed {
            operator::confirm().await?;
        }
        Ok(Outcome::Succeeded)
    }

    async fn catch_up(&mut self, claim: Claim) -> Result<(), Error> {
        // The operator may have taken longer to confirm than a token lasts.
        let (source, target) =
            tokio::try_join!(Members::connect(self.source), Members::connect(self.target))?;
        let clusters = (source.any().clone(), target.any().clone());
        self.reviewed = Some(Reviewed { source, target, takes_over: self.reviewed().takes_over });
        let mut verifier = Verifier::new(clusters.0.clone(), clusters.1.clone());
        let progress = &mut self.progress;
        let mut follower = Follower::start(clusters, Some(claim), self.granted.clone(), progress).await?;
        let auth = auth_status(&follower.source).await?;
        verifier.check_auth(progress).await?;
        follower.catch_up(progress).await?;
        follower.sync(true).await?;
        if auth.0 && self.direction == Direction::Back {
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
        self.replay = Some(Replay { follower, verifier, auth });
        Ok(())
    }

    async fn drain(&mut self, claim: Claim) -> Result<(), Error> {
        let members = &self.reviewed().source.all;
        let revisions =
            try_join_all(members.iter().map(|member| self.frozen_revision(&member.cluster, claim))).await?;
        let Replay { follower, verifier, auth } = self.replay.as_mut().expect("catching up comes first");
        follower.claim = Some(claim);
        follower.drain(&mut self.progress).await?;
        if revisions.iter().any(|revision| *revision != follower.revision()) {
            return Err(Error::Fatal(format!(
                "the source is still changing: its members were at {revisions:?}, and the target is at {}",
                follower.revision()
            )));
        }
        if auth.1.is_none() || auth_status(&follower.source).await? != *auth {
            verifier.check_auth(&mut self.progress).await?;
        }
        if auth.0 && self.direction == Direction::Back {
            raise_log_index(follower, &mut self.progress).await?;
        }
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

    /// A stopping etcd frees its addresses before it ends its streams, on which it still renews leases. So a stream of ours
    /// must end on every member.
    async fn stop_source(&mut self, claim: Claim) -> Result<(), Error> {
        let revision = self.replay.take().expect("draining comes first").follower.revision();
        let source = &self.reviewed().source;
        let streams = try_join_all(source.all.iter().map(|member| open_stream(&member.cluster))).await?;
        let stop = async {
            operator::run("--stop-command", self.options.stop_command.as_ref().expect("it was reviewed"))
                .await?;
            for (mut stream, member) in streams.into_iter().zip(&source.all) {
                self.obstacle
                    .set(Some(format!("member {} of the source is still running", member.listed.name)));
                while let Ok(Some(_)) = stream.message().await {}
            }
            Ok(())
        };
        let unfenced = async {
            loop {
                sleep(FENCE_CHECK_INTERVAL).await;
                match fenced_revision(source.any(), claim).await {
                    Ok(found) if found != revision => {
                        return Error::Fatal(format!(
                            "the source has moved on to revision {found} despite its fence"
                        ));
                    }
                    Err(error @ Error::Fatal(_)) => return error,
                    _ => {}
                }
            }
        };
        tokio::select! {
            biased;
            error = unfenced => Err(error),
            stopped = stop => stopped,
        }
    }

    async fn take_addresses(&mut self, claim: Claim) -> Result<(), Error> {
        let take = async |member: &review::Member| {
            let mut stream = review::hold(&member.cluster, claim.gate.attempt).await?;
            loop {
                match review::next_result(&mut stream, &member.cluster).await? {
                    error if error.is_empty() => return Ok::<_, Error>(stream),
                    error => self
                        .obstacle
                        .set(Some(format!("member {} of the target: {error}", member.listed.name))),
                }
            }
        };
        self.holds = try_join_all(self.reviewed().target.all.iter().map(take)).await?;
        Ok(())
    }

    /// An abort needs only a quorum of the source, and a rerun needs every member.
    async fn restart_source(&mut self) -> Result<(), Error> {
        (self.has_restarted, self.replay, self.holds) = (true, None, Vec::new());
        self.wait_for_release().await;
        let urls = self.source.urls();
        let are_running =
            join_all(urls.iter().map(|url| timeout(ATTEMPT_TIMEOUT, self.source.connect_to(url)))).await;
        match &self.options.start_command {
            _ if are_running.iter().all(|result| matches!(result, Ok(Ok(_)))) => {}
            Some(command) => operator::run(START_FLAG, command).await?,
            None => self
                .progress
                .say("start the members of the source that are stopped; it stays fenced until this finishes"),
        }
        match self.has_cancelled {
            true => self.retry(async || self.any_serves(self.source, urls).await).await.map(drop),
            false => self.retry(async || Members::connect(self.source).await).await.map(drop),
        }
    }

    async fn start_target(&mut self) -> Result<(), Error> {
        self.replay = None;
        self.wait_for_release().await;
        let listed = match &self.reviewed {
            Some(reviewed) => reviewed.source.all.iter().map(|member| member.listed.clone()).collect(),
            None => self.retry(async || self.source.connect().await?.members().await).await?.members,
        };
        let data_members = listed.iter().filter(|member| !MemberId(member.id).is_witness());
        let urls =
            Vec::from_iter(data_members.filter_map(|member| Url::parse(member.client_ur_ls.first()?).ok()));
        let serves = |url| timeout(ATTEMPT_TIMEOUT, self.serves(self.target, url));
        // Without a review, this is a rerun, and an earlier run may have started it.
        if self.reviewed.is_some()
            || !join_all(urls.iter().map(serves)).await.iter().all(|result| matches!(result, Ok(Ok(_))))
        {
            let command = self.options.start_command.as_ref();
            operator::run(
                START_FLAG,
                command.ok_or(Error::Fatal("this switch needs --start-command".to_owned()))?,
            )
            .await?;
        }
        self.started = Some(self.retry(async || self.any_serves(self.target, &urls).await).await?);
        Ok(())
    }

    async fn unfence_target(&self, claim: Claim) -> Result<(), Error> {
        let target = self.started.as_ref().expect("the start comes first");
        self.retry(async || claim.unfence(target).await).await?;
        match self.retry(async || target.alarms().await).await?.first() {
            Some(alarm) => {
                Err(Error::Fatal(format!("the target runs, but has a {} alarm", alarm.alarm().as_str_name())))
            }
            None => Ok(()),
        }
    }

    /// Connects to a member that has a quorum, and is not of the cluster with the gate.
    async fn serves(&self, endpoints: &Endpoints, url: &Url) -> Result<Cluster, Error> {
        let member = endpoints.connect_to(url).await?;
        member.revision().await?;
        match member.status().await?.header.unwrap_or_default().cluster_id == self.cluster.0 {
            true => Err(Error::transient(format!("detcd still serves {url}"))),
            false => Ok(member),
        }
    }

    async fn any_serves(&self, endpoints: &Endpoints, urls: &[Url]) -> Result<Cluster, Error> {
        if urls.is_empty() {
            return Err(Error::Fatal("the members of detcd advertise no client URL".to_owned()));
        }
        Ok(select_ok(urls.iter().map(|url| Box::pin(self.serves(endpoints, url)))).await?.0)
    }

    /// etcd exits if its addresses are taken. A member that does not respond is not waited for.
    async fn wait_for_release(&self) {
        let released = async |member: &Cluster| {
            while let Ok(report) = gate::require(member, None).await
                && report.gate.phase == Phase::Shadow
                && report.member.holds_addresses
            {
                sleep(RETRY_INTERVAL).await;
            }
        };
        let gated = self.gated();
        let known =
            self.reviewed.iter().flat_map(|reviewed| reviewed.source.all.iter().chain(&reviewed.target.all));
        let wait = async |url: &Url| match known.clone().find(|member| member.cluster.url == *url) {
            Some(member) => released(&member.cluster).await,
            None => {
                if let Ok(member) = gated.connect_to(url).await {
                    released(&member).await;
                }
            }
        };
        _ = timeout(ATTEMPT_TIMEOUT, join_all(gated.urls().iter().map(wait))).await;
    }
}

fn needs_all_members(error: Error) -> Error {
    match error {
        Error::Unreachable(text) => {
            Error::Fatal(format!("{text}; a switch needs every member, so start or replace it"))
        }
        error => error,
    }
}

async fn fenced_revision(member: &Cluster, claim: Claim) -> Result<i64, Error> {
    if !claim.has_fenced(member).await? {
        return Err(Error::Fatal(
            "something has disarmed the source's fence; suspend any job that disarms alarms".to_owned(),
        ));
    }
    member.revision().await
}

/// A watch stream that the member has accepted.
async fn open_stream(member: &Cluster) -> Result<Streaming<WatchResponse>, Error> {
    let create = RequestUnion::CreateRequest(WatchCreateRequest { key: ZERO, ..Default::default() });
    let requests = stream::iter([WatchRequest { request_union: Some(create) }]).chain(stream::pending());
    let mut responses = member.watch().watch(requests).await.at(member.name)?;
    responses.message().await.map_err(|status| Error::of(member.name, &status))?;
    Ok(responses)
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
