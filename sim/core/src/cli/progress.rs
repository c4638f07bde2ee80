//! Reports the progress of many runs, as a bar on a terminal and as periodic lines otherwise.

use super::probes::Reached;
use crate::run::Report;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::time::{Duration, Instant};

/// The interval between progress lines if the output is not a terminal.
const LINE_EVERY: Duration = Duration::from_secs(20);
const BAR_REFRESH_HZ: u8 = 5;
/// Each waiver's name, its probe, and the maximum percentage of seeds that may need it.
const WAIVERS: [(&str, &str, u64); 2] =
    [("progress", "progress_waived", 20), ("safety", "undetectable_loss", 4)];
/// The minimum number of seeds for enforcing `WAIVERS`. A smaller sample could exceed the limits by chance.
const BOUNDED_SEEDS_MIN: u64 = 500;

/// Totals over many runs.
#[derive(Debug, Default)]
pub(super) struct Sum {
    pub(super) seeds: u64,
    runs: u64,
    simulated: Duration,
    calls: usize,
    answered: usize,
    faults: usize,
    /// The number of seeds whose progress checks, and whose safety checks, were waived.
    waived: [u64; 2],
    compared: u64,
    events: u64,
    pub(super) reached: Reached,
}

impl Sum {
    /// Adds a seed that ran `times` times.
    pub(super) fn add(&mut self, seed: u64, report: &Report, times: u32) {
        self.seeds += 1;
        self.runs += u64::from(times);
        self.simulated += report.simulated * times;
        self.calls += report.calls;
        self.answered += report.answered;
        self.faults += report.faults;
        for (count, (_, probe, _)) in self.waived.iter_mut().zip(WAIVERS) {
            *count += u64::from(report.probes.contains_key(probe));
        }
        self.compared += report.compared;
        self.events += report.events;
        self.reached.add(seed, report.probes.keys().copied());
    }

    /// Formats the runs per second and the ratio of simulated to wall time.
    pub(super) fn pace(&self, wall: Duration) -> String {
        let wall = wall.as_secs_f64();
        let per_second = |count: u64| f64::from(u32::try_from(count).unwrap_or(u32::MAX)) / wall;
        format!(
            "{:.1} runs/s, simulated:wall {:.0}:1",
            per_second(self.runs),
            self.simulated.as_secs_f64() / wall
        )
    }

    /// Fails if too many seeds needed a waiver, because waived seeds are checked less thoroughly.
    pub(super) fn bound_waivers(&self) -> Result<(), String> {
        for ((name, _, percent_max), count) in WAIVERS.into_iter().zip(self.waived) {
            if self.seeds >= BOUNDED_SEEDS_MIN && count * 100 > percent_max * self.seeds {
                return Err(format!(
                    "{name} was waived in {count} of {} seeds, which is more than {percent_max}%; see docs/simulation.md#waivers",
                    self.seeds
                ));
            }
        }
        Ok(())
    }

    /// Formats the totals.
    pub(super) fn work(&self) -> String {
        let Sum { calls, answered, faults, compared, events, waived: [progress, safety], .. } = self;
        format!(
            "{calls} calls ({answered} answered), {faults} faults, {compared} states compared, {events} events\n\
             waived: progress in {progress} seeds, safety in {safety}"
        )
    }
}

/// Reports progress on standard output.
pub(super) struct Progress {
    bar: ProgressBar,
    printed: Instant,
    total: u64,
}

impl Progress {
    /// `total` is the number of seeds.
    pub(super) fn new(total: u64) -> Progress {
        let target = ProgressDrawTarget::stdout_with_hz(BAR_REFRESH_HZ);
        let style = ProgressStyle::with_template("{bar:24} {msg}").expect("the template is valid");
        let bar = ProgressBar::with_draw_target(Some(total), target).with_style(style);
        Progress { bar, printed: Instant::now(), total }
    }

    /// The time since the first seed started.
    pub(super) fn wall(&self) -> Duration {
        self.bar.elapsed()
    }

    /// Updates the bar, or prints a line if one is due. `suffix` ends the text.
    pub(super) fn print(&mut self, sum: &Sum, suffix: impl FnOnce() -> String) {
        let (total, wall) = (self.total, self.wall());
        let text =
            || format!("{} of {total} seeds, {}, {}{}", sum.seeds, sum.pace(wall), sum.reached, suffix());
        if !self.bar.is_hidden() {
            self.bar.set_position(sum.seeds);
            self.bar.set_message(text());
        } else if self.printed.elapsed() >= LINE_EVERY {
            // indicatif draws only on terminals, but a CI log must show progress and name a seed that hangs.
            self.printed = Instant::now();
            println!("{}", text());
        }
    }

    /// Removes the bar.
    pub(super) fn clear(&self) {
        self.bar.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_waived_seeds_are_an_error() {
        let bound = |seeds, waived| Sum { seeds, waived, ..Sum::default() }.bound_waivers();
        assert_eq!(bound(1000, [200, 40]), Ok(()));
        assert_eq!(bound(10, [10, 10]), Ok(()));
        assert!(bound(1000, [201, 0]).unwrap_err().starts_with("progress"));
        assert!(bound(1000, [0, 41]).unwrap_err().starts_with("safety"));
    }
}
