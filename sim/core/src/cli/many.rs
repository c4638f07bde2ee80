//! The `many` command. Runs seeds on all cores, one run per thread, and stops at the first violation.

use super::failure::{self, Shrinks, Source};
use super::pairs::Pairs;
use super::progress::{Progress, Sum};
use crate::run::Report;
use crate::runner::{Broken, Failure, run_case, run_twice};
use crate::trace::Trace;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

/// A seed that runs longer than this is named in the progress output, because it may be hanging.
const LONG: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The options of `many`.
#[derive(Debug)]
pub(super) struct Many {
    pub(super) count: u64,
    pub(super) first: u64,
    /// No new seed starts after this time.
    pub(super) time: Option<Duration>,
    pub(super) jobs: usize,
    /// Seeds that are multiples of this run twice; 0 for none.
    pub(super) twice_every: u64,
    pub(super) hashes: bool,
    pub(super) needs_all_probes: bool,
    pub(super) prints_pairs: bool,
    pub(super) needs_all_pairs: bool,
    pub(super) keeps_going: bool,
    pub(super) saves_rare: bool,
    /// Whether to shrink a failing case.
    pub(super) shrinks: bool,
    /// Overrides the tier that each seed draws.
    pub(super) tier: Option<String>,
}

impl Many {
    fn repeats(&self, seed: u64) -> bool {
        seed.checked_rem(self.twice_every) == Some(0)
    }
}

/// State shared by the worker threads.
struct Work<'a> {
    asked: &'a Many,
    started: Instant,
    next: AtomicU64,
    /// The running seeds and their start times.
    running: Mutex<BTreeMap<u64, Instant>>,
}

type Outcome = (u64, Result<Report, Broken>);

pub(super) fn run(asked: &Many) -> Result<(), String> {
    let mut progress = Progress::new(asked.count);
    let (mut sum, mut pairs, mut hashes) = (Sum::default(), Pairs::default(), BTreeMap::new());
    let work =
        Work { asked, started: Instant::now(), next: AtomicU64::new(asked.first), running: Mutex::default() };
    let broken = std::thread::scope(|scope| {
        let (sender, outcomes) = channel::<Outcome>();
        for _ in 0..asked.jobs {
            let (work, sender) = (&work, sender.clone());
            scope.spawn(move || work.until_done(&sender));
        }
        drop(sender);
        let mut first_broken: Option<(u64, Broken)> = None;
        loop {
            match outcomes.recv_timeout(POLL_INTERVAL) {
                Ok((seed, Ok(report))) => {
                    sum.add(seed, &report, if asked.repeats(seed) { 2 } else { 1 });
                    pairs.add(&super::drawn(seed, asked.tier.as_deref()), &report);
                    hashes.insert(seed, report.trace);
                }
                Ok((seed, Err(broken))) => {
                    match asked.keeps_going {
                        true => println!("seed {seed} failed: {}", broken.text),
                        false => work.stop(),
                    }
                    if first_broken.as_ref().is_none_or(|(first, _)| seed < *first) {
                        first_broken = Some((seed, broken));
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return first_broken,
            }
            progress.print(&sum, || work.long_ones());
        }
    });
    progress.clear();
    if asked.hashes {
        hashes.iter().for_each(|(seed, hash)| println!("seed {seed} trace {hash:032x}"));
    }
    if asked.prints_pairs {
        println!("{pairs}");
    }
    let twice = match asked.twice_every {
        0 => String::new(),
        1 => ", each twice".to_owned(),
        every => format!(", one in {every} twice"),
    };
    let mut done =
        format!("{} seeds{twice}, {}\n{}\n{}", sum.seeds, sum.pace(progress.wall()), sum.work(), sum.reached);
    if !sum.reached.missing().is_empty() {
        write!(done, "; never: {}", sum.reached.missing().join(", ")).expect("a string takes all");
    }
    let Some((seed, broken)) = broken else {
        println!("all invariants held: {done}");
        sum.bound_waivers()?;
        if asked.saves_rare {
            sum.reached.save_rare(|seed| super::drawn(seed, asked.tier.as_deref()))?;
        }
        if asked.needs_all_pairs {
            pairs.require_all()?;
        }
        return if asked.needs_all_probes { sum.reached.reach_missing() } else { Ok(()) };
    };
    println!("before the failure: {done}");
    let shrinks = if asked.shrinks { Shrinks::Yes } else { Shrinks::No };
    let source = Source { command: failure::rerun(seed, asked.tier.as_deref()), file: None };
    Err(failure::report(
        &Failure::study(&super::drawn(seed, asked.tier.as_deref()), broken),
        shrinks,
        &source,
    ))
}

impl Work<'_> {
    fn until_done(&self, outcomes: &Sender<Outcome>) {
        let last = self.asked.first.saturating_add(self.asked.count);
        loop {
            let seed = self.next.fetch_add(1, Ordering::Relaxed);
            if seed >= last || self.asked.time.is_some_and(|time| self.started.elapsed() >= time) {
                return;
            }
            self.running.lock().expect("no panic while it is held").insert(seed, Instant::now());
            let case = super::drawn(seed, self.asked.tier.as_deref());
            let outcome =
                if self.asked.repeats(seed) { run_twice(&case) } else { run_case(&case, &Trace::default()) };
            self.running.lock().expect("no panic while it is held").remove(&seed);
            if outcomes.send((seed, outcome)).is_err() {
                return;
            }
        }
    }

    /// Stops the workers from starting new seeds.
    fn stop(&self) {
        self.next.store(u64::MAX / 2, Ordering::Relaxed);
    }

    fn long_ones(&self) -> String {
        let running = self.running.lock().expect("no panic while it is held");
        let long = running.iter().filter(|(_, since)| since.elapsed() > LONG);
        long.fold(String::new(), |mut text, (seed, since)| {
            write!(text, ", seed {seed} for {} s", since.elapsed().as_secs()).expect("a string takes all");
            text
        })
    }
}
