//! The command line. The exit code is 0 if every check passed, and 1 after a violation or invalid input.

mod failure;
mod many;
mod mutants;
mod pairs;
mod probes;
mod progress;
mod seeded_build;
mod speed;

use crate::bugs;
use crate::case::Case;
use crate::runner::{Failure, run_observed};
use crate::summary::Summary;
use crate::trace::Trace;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use failure::{Shrinks, Source};
use many::Many;
use mutants::Mutants;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// The default of `shrink --runs`.
const SHRINK_RUNS: &str = "2000";

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    let matches = match command().try_get_matches() {
        Ok(matches) => matches,
        Err(error) => {
            let is_wrong = error.use_stderr();
            // If printing fails, the exit code still reports the result.
            let _ = error.print();
            return if is_wrong { ExitCode::FAILURE } else { ExitCode::SUCCESS };
        }
    };
    let outcome = needs_seeded_bugs(&matches).and_then(|needs| match needs && !bugs::ARE_BUILT {
        true => seeded_build::delegate(),
        false => done(&matches).map(|()| ExitCode::SUCCESS),
    });
    outcome.unwrap_or_else(|text| {
        eprintln!("{text}");
        ExitCode::FAILURE
    })
}

/// Whether the command needs the build with seeded bugs. Invalid input is rejected first, because that build
/// takes minutes.
fn needs_seeded_bugs(matches: &ArgMatches) -> Result<bool, String> {
    match matches.subcommand().expect("one is required") {
        ("mutants" | "bugs", matches) => {
            bug_names(matches).iter().try_for_each(|name| bugs::named(name).map(drop)).map(|()| true)
        }
        ("replay" | "shrink", matches) => Ok(Case::load(file(matches))?.bug.is_some()),
        _ => Ok(false),
    }
}

/// Cargo's target directory. The executable is in `PROFILE/` or, with seeded bugs, in `PROFILE/examples/`.
pub fn target_directory() -> PathBuf {
    let executable = std::env::current_exe().unwrap_or_default();
    let is_profile = |path: &&Path| path.ends_with("debug") || path.ends_with("release");
    let target = executable.ancestors().find(is_profile).and_then(Path::parent);
    target.map_or_else(|| Path::new(env!("SIM_DIR")).join("../target"), Path::to_owned)
}

fn command() -> Command {
    let seed = Arg::new("SEED").required(true).value_parser(value_parser!(u64));
    let file = Arg::new("FILE").required(true).value_parser(value_parser!(PathBuf)).help("A case file");
    let verbose = flag("verbose", "Print the case, every event, and the probes that were reached");
    Command::new("detcd-sim")
        .about("Runs simulated detcd clusters under faults drawn from a seed, and checks invariants")
        .subcommand_required(true)
        .subcommand(Command::new("run").about("Run one seed and print a summary").args([
            seed,
            verbose.clone(),
            flag("timeline", "Write an HTML timeline even if the run passes"),
            tier(),
        ]))
        .subcommand(many_command())
        .subcommand(
            Command::new("replay").about("Run a case file and print a summary").args([
                file.clone(),
                verbose,
                Arg::new("seed")
                    .long("seed")
                    .value_name("SEED")
                    .value_parser(value_parser!(u64))
                    .help("Run the case's settings and faults with another seed"),
                flag("timeline", "Write an HTML timeline even if the run passes"),
            ]),
        )
        .subcommand(
            Command::new("shrink")
                .about("Minimize a failing case while it violates the same invariant")
                .args([
                    file,
                    Arg::new("runs")
                        .long("runs")
                        .value_name("N")
                        .default_value(SHRINK_RUNS)
                        .value_parser(value_parser!(u64))
                        .help("Maximum number of runs"),
                ]),
        )
        .subcommand(mutants_command())
        .subcommand(
            Command::new("bugs")
                .about("Check that every seeded bug is found, trying its saved case first")
                .args([
                    names(),
                    counted("jobs", "J", "0").help("Parallel runs; 0 for one per core"),
                    flag("write", "Replace saved cases that no longer find their bug"),
                ]),
        )
        .subcommand(
            Command::new("speed")
                .about("Measure simulated time per wall time on one core (3 members, about 10 requests/s)")
                .arg(tier()),
        )
}

fn many_command() -> Command {
    let number = counted;
    Command::new("many").about("Run N seeds, and stop at the first failure").args([
        Arg::new("N").required(true).value_parser(value_parser!(u64)),
        number("first", "SEED", "0").help("The first seed"),
        number("minutes", "M", "0").help("Start no new seed after this time; 0 for no limit"),
        number("jobs", "J", "0").help("Parallel runs; 0 for one per core"),
        flag("twice", "Run each seed twice and compare the runs event by event"),
        number("twice-every", "K", "0").conflicts_with("twice").help("Like --twice, for one seed in K"),
        flag("hashes", "Print every seed's trace hash"),
        flag(
            "all-probes",
            "Fail unless every probe is reached by a seed or a saved case, or has a directed test",
        ),
        flag("pairs", "Print how many runs combined each feature with each class of faults"),
        flag("all-pairs", "Like --pairs, and fail if a pair has neither run nor a stated reason"),
        flag("keep-going", "List every failing seed instead of stopping at the first"),
        flag("save-rare", "Save a case in sim/corpus/probes for each probe that few seeds reach"),
        flag("no-shrink", "Do not minimize a failing case"),
        tier(),
    ])
}

fn mutants_command() -> Command {
    Command::new("mutants").about("Search for seeded bugs with random seeds only").args([
        names(),
        counted("seeds", "N", "100000").help("Maximum seeds per bug, if below the bug's budget"),
        counted("jobs", "J", "0").help("Parallel runs; 0 for one per core"),
        flag("write", "Refresh the cache in sim/corpus/bugs and the table in docs/simulation-bugs.md"),
    ])
}

fn tier() -> Arg {
    let help = "Clients call members directly (members) or over gRPC (server) [default: drawn from the seed]";
    Arg::new("tier").long("tier").value_name("TIER").value_parser(["members", "server"]).help(help)
}

/// Draws the case for a seed, in `tier` if one is given.
fn drawn(seed: u64, tier: Option<&str>) -> Case {
    match tier {
        Some(tier) => Case::draw_in(seed, tier == "server"),
        None => Case::draw(seed),
    }
}

fn named_tier(matches: &ArgMatches) -> Option<String> {
    matches.get_one::<String>("tier").cloned()
}

fn names() -> Arg {
    Arg::new("BUG").num_args(0..).help("Names of seeded bugs [default: all]")
}

fn bug_names(matches: &ArgMatches) -> Vec<String> {
    matches.get_many::<String>("BUG").unwrap_or_default().cloned().collect()
}

fn counted(name: &'static str, value: &'static str, default: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(value).default_value(default).value_parser(value_parser!(u64))
}

fn flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

fn done(matches: &ArgMatches) -> Result<(), String> {
    let (name, matches) = matches.subcommand().expect("one is required");
    match name {
        "run" => {
            let (seed, tier) = (number(matches, "SEED"), named_tier(matches));
            let command = failure::rerun(seed, tier.as_deref());
            one(&drawn(seed, tier.as_deref()), &Source { command, file: None }, matches)
        }
        "replay" => {
            let path = file(matches);
            let (mut case, mut command) = (Case::load(path)?, failure::replay(path));
            if let Some(seed) = matches.get_one::<u64>("seed") {
                (case, command) = (case.with_seed(*seed), format!("{command} --seed {seed}"));
            }
            one(&case, &Source { command, file: Some(path) }, matches)
        }
        "many" => many::run(&Many {
            count: number(matches, "N"),
            first: number(matches, "first"),
            time: Some(number(matches, "minutes"))
                .filter(|minutes| *minutes > 0)
                .map(|minutes| Duration::from_secs(60 * minutes)),
            jobs: jobs(number(matches, "jobs")),
            twice_every: number(matches, "twice-every").max(matches.get_flag("twice").into()),
            hashes: matches.get_flag("hashes"),
            needs_all_probes: matches.get_flag("all-probes"),
            prints_pairs: matches.get_flag("pairs") || matches.get_flag("all-pairs"),
            needs_all_pairs: matches.get_flag("all-pairs"),
            keeps_going: matches.get_flag("keep-going"),
            saves_rare: matches.get_flag("save-rare"),
            shrinks: !matches.get_flag("no-shrink"),
            tier: named_tier(matches),
        }),
        "shrink" => failure::shrink_file(file(matches), number(matches, "runs")),
        "mutants" => mutants::hunt(&Mutants {
            names: bug_names(matches),
            seeds_max: number(matches, "seeds"),
            jobs: jobs(number(matches, "jobs")),
            writes: matches.get_flag("write"),
        }),
        "bugs" => {
            mutants::check(&bug_names(matches), jobs(number(matches, "jobs")), matches.get_flag("write"))
        }
        "speed" => speed::run(named_tier(matches).as_deref() == Some("server")),
        other => unreachable!("{other} has no arm"),
    }
}

fn number(matches: &ArgMatches, name: &str) -> u64 {
    *matches.get_one(name).expect("required, or with a default")
}

fn file(matches: &ArgMatches) -> &PathBuf {
    matches.get_one("FILE").expect("required")
}

fn jobs(asked: u64) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    usize::try_from(asked).ok().filter(|jobs| *jobs > 0).unwrap_or(cores)
}

fn one(case: &Case, source: &Source<'_>, matches: &ArgMatches) -> Result<(), String> {
    let is_verbose = matches.get_flag("verbose");
    if is_verbose {
        println!("{}", case.to_text());
    }
    let trace = if is_verbose { Trace::printing() } else { Trace::keeping() };
    let (outcome, observed) = run_observed(case, &trace);
    let events = trace.kept();
    print!("{}", Summary { case, outcome: &outcome, observed: &observed, events: &events }.text());
    if is_verbose {
        observed.probes.iter().for_each(|(name, count)| println!("probe {name} {count}"));
    }
    if let Err(broken) = outcome {
        return Err(format!("\n{}", failure::report(&Failure::study(case, broken), Shrinks::No, source)));
    }
    if matches.get_flag("timeline") {
        println!("timeline: {}", failure::timeline_of(case, &source.command, &events)?.display());
    }
    Ok(())
}
