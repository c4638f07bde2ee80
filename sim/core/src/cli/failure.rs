//! Reports a failure: prints it, saves and shrinks its case, and writes its timeline.

use crate::case::{Case, save_new};
use crate::corpus;
use crate::runner::{Broken, Failure, run_case};
use crate::shrink::{Size, shrink};
use crate::timeline::{Heading, page};
use crate::trace::{Event, Trace};
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The run budget for shrinking right after a failure. The `shrink` command allows more.
const QUICK_SHRINK_RUNS: u64 = 300;
/// How many words of the invariant's name are used in a file name.
const WORDS: usize = 7;

/// Whether a failing case is shrunk before it is saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shrinks {
    Yes,
    No,
}

/// The origin of a case.
#[derive(Clone, Debug)]
pub(super) struct Source<'a> {
    /// The command that reruns the case.
    pub(super) command: String,
    /// The case file; `None` if the case was drawn from a seed.
    pub(super) file: Option<&'a Path>,
}

/// Writes the files for a failure and returns a report that lists them.
pub(super) fn report(failure: &Failure, shrinks: Shrinks, source: &Source<'_>) -> String {
    let replayed = source.command.as_str();
    let mut text = format!("{failure}\ncommit: {}\n", commit());
    if shrinks == Shrinks::No {
        add(&mut text, "timeline", timeline(failure, replayed));
        if source.file.is_none() {
            add(&mut text, "case", keep(&failure.case, &failure.broken, &scratch()));
        }
        writeln!(text, "replay: {replayed}").expect("a string takes all");
        return text.trim_end().to_owned();
    }
    let (case, size) = smaller(&failure.case, &failure.broken, QUICK_SHRINK_RUNS);
    let kept = keep(&case, &failure.broken, &corpus::directory());
    writeln!(text, "shrunk: {size}").expect("a string takes all");
    match (&kept, run_case(&case, &Trace::default())) {
        (Ok(path), Err(broken)) => {
            add(&mut text, "timeline", timeline(&Failure::study(&case, broken), &replay(path)));
            add(&mut text, "case", kept.clone());
            writeln!(text, "replay: {}", replay(path)).expect("a string takes all");
        }
        (Err(_), _) => add(&mut text, "case", kept),
        (Ok(_), Ok(_)) => text.push_str("NOT DETERMINISTIC: the shrunk case passes when it is run again\n"),
    }
    write!(text, "replay unshrunk: {replayed}").expect("a string takes all");
    text
}

fn add(text: &mut String, what: &str, outcome: Result<PathBuf, String>) {
    let outcome =
        outcome.map_or_else(|error| format!("not written: {error}"), |path| path.display().to_string());
    writeln!(text, "{what}: {outcome}").expect("a string takes all");
}

/// Shrinks the failing case in `path`, and saves the result in the same directory.
pub(super) fn shrink_file(path: &Path, runs_max: u64) -> Result<(), String> {
    let case = Case::load(path)?;
    let Err(broken) = run_case(&case, &Trace::default()) else {
        return Err(format!("{}: the case passes, so there is nothing to shrink", path.display()));
    };
    println!("violates: {}", broken.name());
    let (small, size) = smaller(&case, &broken, runs_max);
    let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or("case");
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let small = Case { broke: Some(broken.name()), ..small };
    let kept = small.save(directory, &format!("{stem}-small"))?;
    println!("{size}\ncase: {}\nreplay: {}", kept.display(), replay(&kept));
    Ok(())
}

/// The command that runs a seed again.
pub(super) fn rerun(seed: u64, tier: Option<&str>) -> String {
    let tier = tier.map_or(String::new(), |tier| format!(" --tier {tier}"));
    format!("cargo run --release -p detcd-sim -- run {seed}{tier}")
}

fn smaller(case: &Case, broken: &Broken, runs_max: u64) -> (Case, Size) {
    let name = broken.name();
    let mut breaks = |case: &Case| run_case(case, &Trace::default()).is_err_and(|other| other.name() == name);
    shrink(case, runs_max, &mut breaks, &mut |size| println!("shrinking: {size}"))
}

fn keep(case: &Case, broken: &Broken, directory: &Path) -> Result<PathBuf, String> {
    let name = broken.name();
    let letters = name.to_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), " ");
    let words: Vec<&str> = letters.split_whitespace().take(WORDS).collect();
    let case = Case { broke: Some(name.clone()), ..case.clone() };
    case.save(directory, &format!("{}-{}", words.join("-"), case.swarm.seed.0))
}

/// Writes the timeline of a run that passed.
pub(super) fn timeline_of(case: &Case, replayed: &str, events: &[Event]) -> Result<PathBuf, String> {
    draw(case, String::new(), replayed, events)
}

fn timeline(failure: &Failure, replayed: &str) -> Result<PathBuf, String> {
    draw(&failure.case, failure.broken.text.clone(), replayed, &failure.events)
}

fn draw(case: &Case, promise: String, replayed: &str, events: &[Event]) -> Result<PathBuf, String> {
    let seed = case.swarm.seed.0;
    let bug = case.bug.as_ref().map_or(String::new(), |bug| format!(", with the seeded bug {bug}"));
    let title = format!("seed {seed}{bug}, commit {}", commit());
    let heading = Heading { title, promise, replay: replayed.to_owned() };
    save_new(&scratch(), &format!("seed-{seed}"), "html", &page(&heading, events))
}

/// The command that runs a case again.
pub(super) fn replay(path: &Path) -> String {
    format!("cargo run --release -p detcd-sim -- replay {}", path.display())
}

/// Returns the directory for generated files, under the target directory.
fn scratch() -> PathBuf {
    super::target_directory().join("simulation")
}

/// Returns the output of `git describe` for the sources, or "unknown".
fn commit() -> String {
    let described = Command::new("git")
        .args(["-C", env!("SIM_DIR"), "describe", "--always", "--dirty", "--tags"])
        .output();
    match described {
        Ok(output) if output.status.success() => String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        _ => "unknown".to_owned(),
    }
}
