//! `detcd migrate --cutover` and `--abort`. `detcd_engine::cutover` decides the order of the steps, and `steps` carries them out.

mod addresses;
mod members;
mod operator;
mod restart;
mod review;
mod steps;
mod stop;

use super::gate::{self, Report};
use crate::remote::cluster::Endpoints;
use crate::remote::error::{Error, START_OVER};
use crate::remote::progress::Progress;
use crate::signals::asked_to_stop;
use detcd_engine::cutover::{Cutover, Direction, Outcome, Step, Verdict};
use detcd_engine::gate::{Gate, Phase};
use detcd_member::url::{Place, Url};
use std::net::IpAddr;
use std::time::Duration;
use steps::Steps;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

const STOP_WARNING: &str =
    "warning: a stop that is still under way on any host can take the source down again";

/// The flags of a cutover.
#[derive(Clone, Debug)]
pub(super) struct Options {
    pub(super) aborts: bool,
    pub(super) is_dry_run: bool,
    /// `--yes`.
    pub(super) is_confirmed: bool,
    pub(super) stop_command: Option<String>,
    /// Not the default, because a stop command may wait until etcd's ports are free.
    pub(super) binds_during_stop: bool,
    pub(super) start_command: Option<String>,
    pub(super) lag_max: Duration,
    pub(super) step_timeout: Duration,
}

/// `granted` is as for a `Follower`.
pub(super) async fn run(
    [source, target]: [&Endpoints; 2],
    options: &Options,
    granted: mpsc::UnboundedSender<i64>,
) -> Result<String, String> {
    let (direction, report) = find_gate(source, target).await?;
    check_private(if direction == Direction::Forward { target } else { source }, &report)?;
    let mut cutover = Cutover::new(direction, options.aborts, report.gate);
    let progress = Progress::new();
    let mut steps =
        Steps::new([source, target], options, (direction, report.cluster), granted, progress.clone());
    if options.is_dry_run {
        return match cutover.step() {
            Step::Review => steps.preview(report.gate).await.map_err(|error| error.to_string()),
            _ => Ok("the target has been switched to; if the clients are still paused, run this without --dry-run"
                .to_owned()),
        };
    }
    let (mut paused_at, mut errors, mut start_has_failed) = (None, Vec::new(), false);
    let (mut has_restarted, mut resumed_at) = (false, None);
    loop {
        let step = cutover.step();
        if let Step::Done(verdict) = step {
            let pause = paused_at.map(|at: Instant| resumed_at.unwrap_or_else(Instant::now) - at);
            let gates = [report.gate, cutover.gate()];
            return match conclusion(verdict, direction, gates, options.aborts, pause, &errors) {
                Ok(text) | Err(text) if start_has_failed && verdict != Verdict::Unfinished => Err(format!(
                    "{text}; MEMBERS OF ETCD MAY BE DOWN, because --start-command failed; remove the cause, and run: {}",
                    options.start_command.as_deref().unwrap_or_default()
                )),
                result => result,
            };
        }
        match step {
            Step::Fence | Step::Close => paused_at = Some(Instant::now()),
            Step::Restart => has_restarted = true,
            // A following etcd has no fence, so it serves as soon as it runs.
            Step::Compare if direction == Direction::Back => resumed_at = Some(Instant::now()),
            _ => {}
        }
        if step == Step::Restart && options.aborts {
            progress.say(STOP_WARNING);
        }
        let since = paused_at.map_or(String::new(), |at| format!(" ({:.2} s)", at.elapsed().as_secs_f64()));
        progress.say(&format!("{}{since}", description(step)));
        let outcome = match carry_out(&mut steps, &cutover, options.step_timeout).await {
            Ok(outcome) => outcome,
            Err(error) => {
                progress.say(&format!("error: {error}"));
                errors.push(error.to_string());
                errors.extend(matches!(error, Error::Gap(_)).then(|| START_OVER.to_owned()));
                if step == Step::Stop {
                    progress.say(STOP_WARNING);
                }
                Outcome::Failed
            }
        };
        match outcome {
            Outcome::Failed if step == Step::Restart => start_has_failed = true,
            Outcome::Failed if step == Step::Identify && !has_restarted => errors.push(
                "no switch is recorded, so this command does not start etcd; start all its members"
                    .to_owned(),
            ),
            Outcome::Reviewed(_) => start_has_failed = false,
            Outcome::SourceDown => errors.extend(steps.take_obstacle()),
            // The source is down for a known reason.
            Outcome::Succeeded if step == Step::Confirm => errors.clear(),
            _ => errors.extend(wrong_etcd_error(outcome, &cutover)),
        }
        cutover.advance(outcome);
    }
}

fn wrong_etcd_error(outcome: Outcome, cutover: &Cutover) -> Option<String> {
    let revision = cutover.revision_min();
    let evidence = match outcome {
        Outcome::Seen(seen) if !cutover.accepts(seen) => format!(
            "cluster {} at revision {}, instead of the reviewed one with revision {revision}",
            seen.cluster, seen.revision
        ),
        Outcome::Diverged => format!("its keys differ from detcd's at revision {revision}"),
        _ => return None,
    };
    Some(format!(
        "the wrong etcd runs at the clients' addresses: {evidence}; stop it, keep its data directories, because clients may \
         have written to it, and start etcd from those that took part in this switch"
    ))
}

/// The cluster that has the gate decides the direction. After a switch, the other one may be unreachable.
async fn find_gate(source: &Endpoints, target: &Endpoints) -> Result<(Direction, Report), String> {
    let read = async |endpoints: &Endpoints| gate::read(&endpoints.connect().await?).await;
    let of_target = match read(target).await {
        Ok(Some(report)) if report.gate.attempt > 0 => return Ok((Direction::Forward, report)),
        of_target => of_target,
    };
    match (read(source).await, of_target) {
        (Ok(Some(report)), _) if report.takes_part() => Ok((Direction::Back, report)),
        (_, Err(error)) | (Err(error), _) => Err(error.to_string()),
        _ => Err("the target is not a shadow, and the source has not taken over any addresses; create the target with \
                  `detcd shadow`"
            .to_owned()),
    }
}

/// A switch closes and opens the addresses that detcd takes over, so the command must reach detcd at others.
fn check_private(gated: &Endpoints, report: &Report) -> Result<(), String> {
    let taken = Vec::from_iter(report.member.take_over_urls.iter().filter_map(|url| Url::parse(url).ok()));
    let may_lead_to = |url: &Url, taken: &Url| match (&url.place, &taken.place) {
        (Place::Tcp { host, port }, Place::Tcp { host: taken_host, port: taken_port }) => {
            let are_distinct = |(ip, taken): (IpAddr, IpAddr)| ip != taken && !taken.is_unspecified();
            port == taken_port && !host.parse().ok().zip(taken_host.parse().ok()).is_some_and(are_distinct)
        }
        _ => false,
    };
    match gated.urls().iter().find(|url| taken.iter().any(|taken| may_lead_to(url, taken))) {
        Some(url) => Err(format!(
            "{url} leads to detcd at an address that it has taken over; name detcd by its --listen-client-urls, and for a switch \
             back, name etcd by its private addresses in --to"
        )),
        None => Ok(()),
    }
}

/// A signal fails the step, so the first one rolls a switch back.
async fn carry_out(
    steps: &mut Steps<'_>,
    cutover: &Cutover,
    step_timeout: Duration,
) -> Result<Outcome, Error> {
    let step = cutover.step();
    // These wait for the operator, or take time in proportion to the data.
    let limit = if matches!(step, Step::Review | Step::Confirm | Step::CatchUp | Step::Compare) {
        Duration::MAX
    } else {
        step_timeout
    };
    let result = tokio::select! {
        biased;
        Ok(_) = asked_to_stop() => return Err(Error::Fatal("interrupted".to_owned())),
        result = timeout(limit, Box::pin(steps.carry_out(cutover))) => result,
    };
    result.unwrap_or_else(|_| {
        let cause = steps.take_obstacle().map(|obstacle| format!(": {obstacle}")).unwrap_or_default();
        Err(Error::Fatal(format!(
            "{} took longer than --step-timeout ({step_timeout:?}){cause}",
            description(step)
        )))
    })
}

fn description(step: Step) -> &'static str {
    match step {
        Step::Review => "checking the members",
        Step::Claim => "taking over from earlier runs",
        Step::Recall => "looking for an unfinished switch",
        Step::Confirm => "found an unfinished switch",
        Step::Record(_) => "recording the switch",
        Step::Restart => "starting etcd",
        Step::Identify => "waiting for etcd",
        Step::Compare => "checking etcd's keys",
        Step::FenceWrongCluster => "fencing the wrong cluster",
        Step::Forget => "deleting the record of the switch",
        Step::CatchUp => "catching up",
        Step::Fence => "fencing the source",
        Step::Close => "closing the source",
        Step::Drain => "replaying the last revisions",
        Step::Stop => "stopping the source",
        Step::TakeAddresses => "taking the addresses",
        Step::Open => "opening the target",
        Step::Release => "releasing the addresses",
        Step::Cancel => "cancelling the switch",
        Step::Unfence => "lifting the fence",
        Step::Done(_) => "done",
    }
}

fn conclusion(
    verdict: Verdict,
    direction: Direction,
    [first_gate, gate]: [Gate; 2],
    aborts: bool,
    pause: Option<Duration>,
    errors: &[String],
) -> Result<String, String> {
    let is_back = direction == Direction::Back;
    let rerun = if is_back && gate.phase == Phase::Shadow {
        "run this again"
    } else {
        "run this again, or with --abort"
    };
    // Any change of the gate ends the replay that ran before.
    let follow = if gate == first_gate {
        ""
    } else {
        "; THE REPLAY HAS STOPPED: start it again before the source compacts"
    };
    let pause =
        pause.map_or(String::new(), |pause| format!(", after a pause of {:.2} s", pause.as_secs_f64()));
    let cause = errors.iter().map(|error| format!("{error}; ")).collect::<String>();
    match verdict {
        Verdict::Switched if gate == first_gate => {
            Ok("the target already serves the clients, and this run has paused none of them".to_owned())
        }
        Verdict::Switched => Ok(format!("switched: the target serves the clients{pause}")),
        Verdict::Aborted if aborts => Ok(format!("aborted: the source serves the clients{follow}")),
        Verdict::Aborted => Err(format!("{cause}rolled back: the source serves the clients{pause}{follow}")),
        Verdict::Refused => Err(format!("{cause}this run has paused no client{follow}")),
        Verdict::TooLate => Err(
            "the switch has passed its point of no return; if clients are paused, repeat it without --abort; to undo it, switch in the other direction"
                .to_owned(),
        ),
        Verdict::Superseded => Err(format!(
            "{cause}another run of `detcd migrate` has taken over; if clients stay paused, {rerun}"
        )),
        Verdict::Unfinished => Err(format!("{cause}CLIENTS MAY BE PAUSED: remove the cause and {rerun}")),
    }
}
