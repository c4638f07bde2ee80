//! The log, the snapshots and the data directory on a real disk: what is written is read back, what a crash can leave
//! behind is survived, and what a crash cannot leave behind is refused by name.

mod at_rest;
pub(crate) mod counting;
mod data_dir;
mod failures;
mod follower;
mod identity;
mod long_wal;
mod overwritten;
mod ready;
mod real;
pub(crate) mod recovery;
mod snapshots;
mod stopping;
mod storage;
mod upgrade;
mod wal;

use detcd::disk::real::RealDisk;
use detcd::disk::testing::{contract, power};
use detcd::disk::{Disk, DiskError};
use detcd::metrics::Metrics;
use rustix::io::Errno;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

/// Runs the command, because rustix has no `mkfifo` on macOS.
fn make_fifo(path: &std::path::Path) {
    assert!(std::process::Command::new("mkfifo").arg(path).status().unwrap().success());
}

pub(crate) fn real_disk() -> Arc<dyn Disk> {
    Arc::new(RealDisk::start(Metrics::new().disk).unwrap())
}

/// The files of a directory that end so, sorted.
pub(crate) fn files(dir: &Path, ending: &str) -> Vec<String> {
    let names = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<String> = names.map(|name| name.into_string().unwrap()).collect();
    names.retain(|name| name.ends_with(ending));
    names.sort();
    names
}

/// The machine that the tests run on.
struct ThisMachine(TempDir);

impl contract::Machine for ThisMachine {
    fn dir(&self) -> PathBuf {
        self.0.path().to_owned()
    }
    fn boot(&self) -> Arc<dyn Disk> {
        real_disk()
    }
}

#[tokio::test]
async fn real_disk_satisfies_trait_contract() {
    contract::every_sentence_holds(&ThisMachine(TempDir::new().unwrap())).await;
}

/// A process exit loses nothing, not even the operations whose durability the trait does not guarantee.
#[tokio::test]
async fn real_disk_operations_survive_process_exit() {
    let left = contract::what_was_synced_survives(&ThisMachine(TempDir::new().unwrap()), || {}).await;
    let all = contract::Left {
        new_name: true,
        renamed: true,
        removed: false,
        first_sector: true,
        second_sector: true,
    };
    assert_eq!(left, all);
}

/// Running out of space is recoverable. Every other disk error is fatal.
#[test]
fn out_of_space_is_distinguished_from_other_errors() {
    let is_no_room = |cause: std::io::Error| {
        DiskError { operation: "write", path: PathBuf::from("file"), cause }.is_no_room()
    };
    let errors = [Errno::NOSPC, Errno::DQUOT, Errno::IO, Errno::ROFS, Errno::ACCESS];
    assert_eq!(errors.map(|error| is_no_room(error.into())), [true, true, false, false, false]);
}
