//! `detcd migrate` and `detcd verify`. Both are ordinary clients, so either cluster may be etcd or detcd.
//!
//! A cluster restored from a backup (the target) follows the cluster that the backup came from (the source). `feed` watches the
//! source, `replay` repeats each revision at the target, `leases` and `renewal` keep the target's leases equal and alive, and
//! `verify` decides whether the target can replace the source. No state is kept between runs: the target's revision is the cursor.

mod arguments;
mod encode;
mod follow;
mod leases;
mod preflight;
mod renewal;
mod replay;
mod verify;

use crate::remote::cluster::Endpoints;
use crate::remote::error::{self, Error};
use crate::remote::progress::Progress;
use crate::signals::asked_to_stop;
use crate::subcommand;
use arguments::{Arguments, Mode};
use follow::Follower;
use std::future::pending;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Builder;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use verify::Verifier;

/// Until the first check has passed, a lasting failure is more likely a wrong flag than an outage.
const FIRST_ATTEMPTS_MAX: u32 = 10;
const FIRST_DIALS_MAX: u32 = 3;
/// Between two connection attempts with `--wait`. The shortest lease lasts two seconds.
const WAIT_INTERVAL: Duration = Duration::from_millis(200);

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

fn execute(Arguments { from, to, mode, waits }: Arguments) -> Result<String, String> {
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
        let mut run =
            Run { source, target, mode, waits, progress, is_finishing, granted, has_passed_preflight: false };
        if matches!(mode, Mode::DryRun | Mode::Verify) {
            return run.with_retries().await;
        }
        let renewal = background.spawn(renewal::run(Arc::clone(&run.target), grants));
        tokio::select! {
            biased;
            () = second_signal(finish, run.progress.clone()) => Err(INTERRUPTED.to_owned()),
            result = run.with_retries() => result,
            failure = renewal => Err(failure.expect("the renewal task does not panic")),
        }
    })
}

/// The first signal starts the cutover, and the second one aborts it.
async fn second_signal(finish: watch::Sender<bool>, progress: Progress) {
    if asked_to_stop().await.is_ok() {
        finish.send_replace(true);
        progress.say("finishing as soon as both clusters are equal; press Ctrl-C again to abort");
        if asked_to_stop().await.is_ok() {
            return;
        }
    }
    pending().await
}

struct Run {
    source: Endpoints,
    target: Arc<Endpoints>,
    mode: Mode,
    waits: bool,
    progress: Progress,
    is_finishing: watch::Receiver<bool>,
    granted: mpsc::UnboundedSender<i64>,
    has_passed_preflight: bool,
}

impl Run {
    async fn with_retries(&mut self) -> Result<String, String> {
        let (mut failures, mut last_conflict) = (0, None);
        loop {
            let (text, delay, attempts_max) = match self.attempt().await {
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
            preflight::warn_of_v2_keys(&self.source, &source, &self.progress).await?;
        }
        if self.mode == Mode::Verify {
            return verifier.check_now(&mut self.progress).await;
        }
        let (revision, summary) = preflight::check_prefix(&source, &target, &mut self.progress).await?;
        if self.mode == Mode::DryRun {
            return verifier.check_auth(&mut self.progress).await.map(|()| summary);
        }
        self.progress.say(&summary);
        if let Some(difference) = verifier.auth_difference().await? {
            self.progress
                .say(&format!("warning: {difference}; repeat the change at the target before the cutover"));
        }
        self.has_passed_preflight = true;
        let mut follower = Follower::start(source, target, revision, self.granted.clone()).await?;
        while !*self.is_finishing.borrow() {
            let mut is_finishing = self.is_finishing.clone();
            follower
                .step(async move { _ = is_finishing.wait_for(|is| *is).await }, &mut self.progress)
                .await?;
        }
        follower.finish(verifier, &mut self.progress).await
    }
}
