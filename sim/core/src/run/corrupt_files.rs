//! A final phase: files needed at startup are corrupt or unreadable on several members at once. All data
//! survives on some member, so every member must start again without an operator.

use super::Run;
use super::corruption::{KEYS, value};
use crate::check::Promise;
use crate::disk::{Damage, DamagedFile, Flaw};
use crate::random::Stream;
use madsim::time::sleep;
use std::path::PathBuf;
use std::time::Duration;

const RUNS_PER_MILLION: u32 = 450_000;
/// The approximate number of disk operations in a start that repairs its WAL.
const OPERATIONS_MAX: u64 = 150;
/// The number of marked values in a page, rounded up.
const VALUES_PER_PAGE: usize = 7;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scenario {
    /// One member's WAL is corrupt at any position, which may destroy its vote or its last entries.
    OneWal,
    NewestSegment,
    /// Each data member's WAL has a different corrupt entry.
    AllWals,
    AllIndexes,
    /// The index or the manifest is corrupt on all members but one, and sometimes their WALs too.
    MostStates,
}

impl Scenario {
    const ALL: [Scenario; 5] = [
        Scenario::OneWal,
        Scenario::MostStates,
        Scenario::AllWals,
        Scenario::AllIndexes,
        Scenario::NewestSegment,
    ];
}

impl Run {
    /// Runs this phase if the run selects it, and returns whether it ran.
    pub(super) async fn files_are_repaired(&self) -> Result<bool, String> {
        let (mut stream, size) = (self.swarm.seed.stream("corrupt files"), self.cluster.size());
        if !stream.happens(RUNS_PER_MILLION) || !self.can_lose_a_member() {
            return Ok(false);
        }
        self.write_marked_values().await?;
        let scenario = stream.pick(&Scenario::ALL);
        let chosen =
            stream.index(if scenario == Scenario::MostStates { self.cluster.data_members() } else { size });
        if scenario == Scenario::OneWal && self.swarm.scrub_interval_ms > 0 {
            self.scrubs_replace_files(&mut stream).await?;
        }
        (0..size).for_each(|place| _ = self.cluster.abort(place));
        // With two data members, corrupt entries that are a page apart. An unreadable byte makes its whole
        // page unreadable, which could otherwise destroy both copies of an entry.
        let spacing = if self.cluster.data_members() == 2 { VALUES_PER_PAGE } else { 1 };
        let own_value = |place| value(place * spacing);
        for place in 0..size {
            let machine = self.cluster.machine(place);
            match scenario {
                Scenario::OneWal if place == chosen => {
                    drop(self.corrupt(place, &[DamagedFile::Log], &mut stream))
                }
                Scenario::NewestSegment if place == chosen => machine.remove_newest_segment(),
                Scenario::AllIndexes => drop(self.corrupt(place, &[DamagedFile::Index], &mut stream)),
                Scenario::MostStates if place != chosen => {
                    machine.remove_parity_files();
                    self.corrupt(place, &[DamagedFile::Index, DamagedFile::Snapshot], &mut stream);
                    if stream.happens(300_000) {
                        machine.corrupt_copies("wal", &value(place), Flaw::FlippedBit);
                    }
                }
                Scenario::OneWal | Scenario::NewestSegment | Scenario::MostStates => {}
                Scenario::AllWals if place == chosen => {
                    machine.corrupt_copies("wal", &own_value(place), stream.pick(&Flaw::ALL))
                }
                Scenario::AllWals => machine.corrupt_copies("wal", &own_value(place), Flaw::FlippedBit),
            }
        }
        self.start_with_a_power_loss(&mut stream).await?;
        self.make_steady().await?;
        for place in 0..self.cluster.data_members() {
            for number in 0..KEYS {
                self.must_read(place, number).await?;
            }
        }
        Ok(true)
    }

    pub(super) fn corrupt(
        &self,
        place: usize,
        files: &[DamagedFile],
        stream: &mut Stream,
    ) -> Option<PathBuf> {
        let (machine, file) = (self.cluster.machine(place), stream.pick(files));
        let at_per_million = stream.pick(&[0, 300_000, 700_000, 999_999]);
        match stream.pick(&Flaw::ALL) {
            Flaw::FlippedBit => machine.damage(file, Damage::FlippedBit, at_per_million),
            Flaw::Unreadable => machine.make_unreadable(file, at_per_million),
        }
    }

    /// Checks that scrubs replace corrupt files. A running member needs no peer for that, so the same file
    /// may be corrupt on all of them.
    async fn scrubs_replace_files(&self, stream: &mut Stream) -> Result<(), String> {
        // Restart all members, because a scrub may still be blocked on a read that hung in an earlier phase.
        (0..self.cluster.size()).for_each(|place| self.restart(place));
        self.make_steady().await?;
        let files = [DamagedFile::Log, DamagedFile::Index, DamagedFile::Snapshot, DamagedFile::Meta];
        let mut corrupt = Vec::new();
        for place in 0..self.cluster.size() {
            if let Some(path) = self.corrupt(place, &files, stream) {
                corrupt.push((place, self.cluster.machine(place).inode(&path), path));
            }
        }
        let boots = || (0..self.cluster.size()).map(|place| self.cluster.boots(place)).collect::<Vec<_>>();
        let boots_before = boots();
        let remaining = || {
            let mut files = corrupt.iter();
            let (place, _, path) =
                files.find(|(place, inode, path)| self.cluster.machine(*place).inode(path) == *inode)?;
            Some(format!("member {place} did not replace {}", path.display()))
        };
        self.until(Promise::Progress, remaining).await?;
        if boots() != boots_before {
            return Err(Promise::StaysUp.broken("a member exited instead of replacing a file".to_owned()));
        }
        Ok(())
    }

    async fn start_with_a_power_loss(&self, stream: &mut Stream) -> Result<(), String> {
        let (cluster, interrupted) = (&self.cluster, stream.index(self.cluster.size()));
        for place in 0..cluster.size() {
            cluster.start(place);
            if place == interrupted {
                cluster.machine(place).interrupt_after(stream.within(0..2 * OPERATIONS_MAX));
            }
            sleep(Duration::from_millis(stream.pick(&[0, 0, 700]))).await;
        }
        let stopped = || {
            if cluster.machine(interrupted).is_down() {
                cluster.kill(interrupted);
                cluster.start(interrupted);
            }
            let place = (0..cluster.size()).find(|place| cluster.handle(*place).is_none())?;
            Some(format!("member {place} did not repair its files"))
        };
        self.until(Promise::Starts, stopped).await?;
        cluster.machine(interrupted).cancel_power_failure();
        Ok(())
    }
}
