//! `detcd migrate` and `detcd verify`. Both are ordinary clients, so either cluster may be etcd or detcd.
//!
//! A cluster restored from a backup (the target) follows the cluster that the backup came from (the source). No state is kept
//! between runs: the target's revision is the cursor.
//!
//! `feed` watches the source, and `replay` repeats each revision at the target. `leases`, `renewal` and `copy_auth` keep the
//! target's leases and users equal. `verify` decides whether the target can replace the source.
//!
//! If one cluster is or was a shadow, a run first claims its `gate`. It then reports on the `trial`, or makes the `cutover`.

mod arguments;
mod copy_auth;
mod cutover;
mod encode;
mod follow;
mod gate;
mod leases;
mod preflight;
mod renewal;
mod replay;
mod revival;
mod trial;
mod verify;

use crate::remote::cluster::Endpoints;
use crate::remote::error::{self, Error};
use crate::remote::progress::Progress;
use crate::signals::asked_to_stop;
use crate::subcommand;
use arguments::{Arguments, Mode};
use copy_auth::AuthCopy;
use detcd_engine::cutover::Direction;
use detcd_engine::gate::Phase;
use follow::Follower;
use gate::Claim;
use std::future::pending;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Builder;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use trial::Trial;
use verify::Verifier;

/// Until the first check has passed, a lasting failure is more likely a wrong flag than an outage.
const FIRST_ATTEMPTS_MAX: u32 = 10;
const FIRST_DIALS_MAX: u32 = 3;
/// Between two connection attempts with `--wait`. The shortest lease lasts two seconds.
const WAIT_INTERVAL: Duration = Duration::from_millis(200);
const REFENCE_TIMEOUT: Duration = Duration::from_secs(10);

const INTERRUPTED: &str = "interrupted before the clusters were equal; run it again to continue";

/// Runs `detcd migrate` with the arguments after its name.
pub(crate) fn run(arguments: impl IntoIterator<Item = String>) -> ExitCode {
    run_as(Mode::Follow, arguments)
}

/// Runs `detcd verify` with the arguments after its name.
pub(crate) fn run_verify(arguments: impl IntoIterator<Item = String>) -> ExitCode {
    run_as(Mode::Verify, arguments)
}

fn run_as(mode: Mode, arguments: impl IntoIterator<Item = String>) -> ExitCode {
    let validate = |matches: &_| arguments::validate(mode, matches, &crate::ctl::variables::of_process());
    subcommand::run(arguments::command(mode), arguments, validate, execute)
}

fn execute(
    Arguments { from, to, mode, waits, copies_auth, report_interval, cutover }: Arguments,
) -> Result<String, String> {
    let (source, target) = (Endpoints::new(error::SOURCE, from)?, Endpoints::new(error::TARGET, to)?);
    let runtime = |mut builder: Builder| {
        builder
            .worker_threads(1)
            .enable_all()
            .build()
            .map_err(|error| format!("failed to start a runtime: {error}"))
    };
    // Leases are renewed on their own thread, so decoding a large response on this one cannot delay them.
    let background = runtime(Builder::new_multi_thread())?;
    runtime(Builder::new_current_thread())?.block_on(async {
        let ((finish, is_finishing), (granted, grants)) =
            (watch::channel(mode == Mode::Once), mpsc::unbounded_channel());
        let (target, progress) = (Arc::new(target), Progress::new());
        if let Some(options) = cutover {
            // A failed renewal shows as a conflict, which rolls the switch back.
            if !options.aborts && !options.is_dry_run {
                background.spawn(renewal::run(Arc::clone(&target), grants));
            }
            return Box::pin(cutover::run([&source, &target], &options, granted)).await;
        }
        let (trial, claim, has_passed_preflight) = (Trial::new(report_interval), None, false);
        let mut run = Run {
            source: &source,
            target: &target,
            auth: AuthCopy::new([&source, &target]),
            mode,
            waits,
            copies_auth,
            progress,
            is_finishing,
            granted,
            trial,
            claim,
            has_passed_preflight,
            needs_fence: false,
        };
        if matches!(mode, Mode::DryRun | Mode::Verify) {
            return run.with_retries().await;
        }
        let renewal = background.spawn(renewal::run(Arc::clone(&target), grants));
        let result = tokio::select! {
            biased;
            () = second_signal(finish, run.progress.clone()) => Err(INTERRUPTED.to_owned()),
            result = run.with_retries() => result,
            failure = renewal => Err(failure.expect("the renewal task does not panic")),
        };
        if mode == Mode::Follow && run.needs_fence {
            run.restore_fence().await;
        }
        result
    })
}

/// The first signal makes the run finish, and the second one aborts it.
async fn second_signal(finish: watch::Sender<bool>, progress: Progress) {
    if asked_to_stop().await.is_ok() {
        finish.send_replace(true);
        progress.say("finishing; press Ctrl-C again to abort");
        if asked_to_stop().await.is_ok() {
            return;
        }
    }
    pending().await
}

struct Run<'a> {
    source: &'a Endpoints,
    target: &'a Endpoints,
    auth: AuthCopy<'a>,
    mode: Mode,
    waits: bool,
    copies_auth: bool,
    progress: Progress,
    is_finishing: watch::Receiver<bool>,
    granted: mpsc::UnboundedSender<i64>,
    trial: Trial,
    claim: Option<Claim>,
    has_passed_preflight: bool,
    /// The target is the etcd whose addresses the source has taken over.
    needs_fence: bool,
}

impl Run<'_> {
    async fn with_retries(&mut self) -> Result<String, String> {
        let (mut failures, mut last_conflict) = (0, None);
        loop {
            let result = self.attempt().await;
            // A cutover takes the source away, and the next run's writes look like a conflict.
            if result.is_err() && self.is_superseded().await {
                return self.superseded().await;
            }
            let (text, delay, attempts_max) = match result {
                Ok(summary) => return Ok(summary),
                Err(Error::Fatal(text)) => return Err(text),
                // The next preflight check names the difference, or finds that the write was a delayed one of ours.
                Err(Error::Conflict(revision)) if last_conflict.replace(revision) != Some(revision) => {
                    continue;
                }
                Err(lost @ (Error::Conflict(_) | Error::Gap(_))) => {
                    return Err(format!("{lost}; {}", error::START_OVER));
                }
                Err(Error::Unreachable(text)) => (text, error::RETRY_DELAY, FIRST_DIALS_MAX),
                Err(Error::Transient(text, delay)) => (text, delay, FIRST_ATTEMPTS_MAX),
            };
            failures += 1;
            if !self.has_passed_preflight && failures >= attempts_max {
                return Err(text);
            }
            self.progress.say(&format!("{text}; retrying in {} s", delay.as_secs()));
            sleep(delay).await;
        }
    }

    /// A target that no longer follows must not take writes if it is started by mistake. The fence also preserves its leases.
    async fn restore_fence(&self) {
        let Some(claim) = self.claim else { return };
        let fence = async {
            if gate::require(&self.source.connect().await?, None).await?.gate == claim.gate {
                claim.fence(&self.target.connect().await?).await?;
                self.progress.say("the target is fenced, until the next replay or cutover");
            }
            Ok::<_, Error>(())
        };
        if !matches!(timeout(REFENCE_TIMEOUT, fence).await, Ok(Ok(()))) {
            self.progress.say(
                "warning: cannot fence the target; keep its clients away, and resume before one of its leases expires",
            );
        }
    }

    async fn is_superseded(&self) -> bool {
        let Some(claim) = self.claim else { return false };
        let gated = if claim.direction == Direction::Forward { self.target } else { self.source };
        let Ok(member) = gated.connect().await else { return false };
        matches!(gate::read(&member).await, Ok(Some(report)) if report.gate != claim.gate)
    }

    /// Only a run that follows without an end has done its job.
    async fn superseded(&self) -> Result<String, String> {
        let text = gate::superseded().to_string();
        if self.mode != Mode::Follow || *self.is_finishing.borrow() {
            return Err(text);
        }
        // If that run fails, nothing else keeps etcd's leases from expiring, which would end the way back.
        if self.claim.is_some_and(|claim| claim.direction == Direction::Back) {
            self.progress
                .say(&format!("{text}; renewing the target's leases until the switch is made, or Ctrl-C"));
            let has_switched = async || {
                let report = gate::read(&self.source.connect().await.ok()?).await.ok()??;
                Some(report.gate.phase == Phase::Shadow)
            };
            while !*self.is_finishing.borrow() && has_switched().await != Some(true) {
                sleep(error::RETRY_DELAY).await;
            }
        }
        Ok(format!("{text}; if that ends without a switch, start this replay again"))
    }

    /// Runs from connecting to the end, or to the first error.
    async fn attempt(&mut self) -> Result<String, Error> {
        let source = self.source.connect().await?;
        let target = loop {
            match self.target.connect().await {
                Err(Error::Unreachable(text)) if self.waits => {
                    self.progress.update(|| format!("waiting: {text}"))
                }
                connected => break connected?,
            }
            sleep(WAIT_INTERVAL).await;
        };
        let mut verifier = Verifier::new(source.clone(), target.clone());
        if !self.has_passed_preflight {
            preflight::check_distinct(&source, &target).await?;
            preflight::warn_of_v2_keys(self.source, &source, &self.progress).await?;
        }
        if self.mode == Mode::Verify {
            return verifier.check_now(&mut self.progress).await;
        }
        if self.mode == Mode::DryRun {
            let (_, summary) = preflight::check_prefix(&source, &target, &mut self.progress).await?;
            if !self.copies_auth && Claim::find(&source, &target).await?.is_none() {
                verifier.check_auth(&mut self.progress).await?;
            }
            return Ok(summary);
        }
        if self.claim.is_none() && !self.has_passed_preflight {
            self.claim = Claim::take(&source, &target).await?;
        }
        if let Some(claim) = self.claim.filter(|claim| claim.direction == Direction::Back) {
            self.needs_fence |= !claim.superseded_fences(&target).await?.is_empty();
        }
        let granted = self.granted.clone();
        let mut follower = Follower::start((source, target), self.claim, granted, &mut self.progress).await?;
        if self.claim.is_some() && !follower.is_shadow() {
            self.needs_fence |= gate::share_an_address(&follower.source, &follower.target).await?;
        }
        self.copies_auth |= self.claim.is_some();
        if self.copies_auth {
            self.auth.run_or_reconnect(&mut self.progress).await?;
        } else if let Some(difference) = verifier.auth_difference().await? {
            self.progress
                .say(&format!("warning: {difference}; --copy-auth copies the source's users and roles"));
        }
        self.has_passed_preflight = true;
        let (is_shadow, target) = (follower.is_shadow(), follower.target.clone());
        tokio::select! {
            biased;
            followed = self.follow(&mut follower) => followed?,
            never = trial::announce(target), if is_shadow => match never {},
        }
        if follower.is_shadow() && self.mode == Mode::Follow {
            return Ok(format!("stopped at revision {}; the target is still a shadow", follower.revision()));
        }
        if self.copies_auth {
            self.auth.run_or_reconnect(&mut self.progress).await?;
        }
        follower.finish(verifier, &mut self.progress).await
    }

    /// Returns after the first signal.
    async fn follow(&mut self, follower: &mut Follower) -> Result<(), Error> {
        while !*self.is_finishing.borrow() {
            let (mut is_finishing, report_at) =
                (self.is_finishing.clone(), self.claim.map(|_| self.trial.report_at));
            if report_at.is_some_and(|at| at <= Instant::now()) {
                self.trial
                    .report(follower, [self.source, self.target], &mut self.auth, &mut self.progress)
                    .await?;
                continue;
            }
            let interrupt = async move {
                tokio::select! {
                    biased;
                    _ = is_finishing.wait_for(|is| *is) => {}
                    Some(()) = async { sleep_until(report_at?).await; Some(()) } => {}
                }
            };
            follower.step(interrupt, &mut self.progress).await?;
        }
        Ok(())
    }
}
