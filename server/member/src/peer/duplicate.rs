//! I36: detects a second process that runs with this member's identity, from a copy of its data directory.
//!
//! Both would vote, and a partitioned member could lead with the vote of one while the other serves the real
//! leader. The process that responds at the registered peer URLs is the member. Any other one exits, and its
//! directory cannot be started again. If it had taken the member's place, it first proves how far it got, so
//! that the member does not vote with a log that lacks those entries.
//!
//! No clock is involved. A process is a duplicate if another process with its identity responds to a ping
//! that it or a peer sent during its lifetime.

use super::pb::{Process, Progress};
use detcd_engine::cluster::start::Defect;
use detcd_engine::ids::Incarnation;
use sha2::{Digest, Sha256};
use tokio::sync::Notify;

/// The identity of this process.
#[derive(Debug)]
pub(crate) struct Identity {
    incarnation: Incarnation,
    pub(super) process: Process,
    is_duplicate: Notify,
    is_outdated: Notify,
}

fn hash(words: &[u64]) -> u64 {
    let digest = Sha256::digest(Vec::from_iter(words.iter().flat_map(|word| word.to_le_bytes())));
    u64::from_le_bytes(*digest.first_chunk().expect("a digest has 32 bytes"))
}

/// Builds the process identifier for ping responses. It contains a hash of the incarnation rather than the
/// incarnation itself, because pings are unauthenticated.
fn sign(incarnation: Incarnation, boot: u32, nonce: u64) -> Process {
    Process { nonce, boot, proof: hash(&[incarnation.0, boot.into(), nonce]) }
}

impl Identity {
    /// `seed` must differ between processes. Only its hash is exposed, because on a first start the seed is
    /// also the incarnation.
    pub(crate) fn new(incarnation: Incarnation, boot: u32, seed: u64) -> Identity {
        let process = sign(incarnation, boot, sign(incarnation, boot, seed).proof);
        Identity { incarnation, process, is_duplicate: Notify::new(), is_outdated: Notify::new() }
    }

    /// Returns whether this process is a duplicate of `registered`, which must have been seen at the
    /// registered URLs while this one was running.
    pub(super) fn yields_to(&self, registered: Option<Process>) -> bool {
        let is_duplicate = registered.is_some_and(|other| self.shares_identity_with(other));
        if is_duplicate {
            self.is_duplicate.notify_one();
        }
        is_duplicate
    }

    /// Whether `earlier` has this identity but cannot be a previous run from this data directory, because its
    /// boot count is not lower than this process's.
    pub(super) fn has_branched_from(&self, earlier: Process) -> bool {
        self.shares_identity_with(earlier) && earlier.boot >= self.process.boot
    }

    pub(super) fn shares_identity_with(&self, other: Process) -> bool {
        other != self.process && other == sign(self.incarnation, other.boot, other.nonce)
    }

    /// A replay does no harm, because an applied entry never leaves the member's log.
    pub(super) fn progress(&self, applied_index: u64) -> Progress {
        Progress { applied_index, proof: hash(&[self.incarnation.0, applied_index]) }
    }

    pub(super) fn is_own(&self, progress: Progress) -> bool {
        progress == self.progress(progress.applied_index)
    }

    /// Records that another process has applied entries that this one's log lacks.
    pub(super) fn note_outdated(&self) {
        self.is_outdated.notify_one();
    }

    /// Waits until a second process is found, and returns what that proves about this one's directory.
    pub(crate) async fn defect(&self) -> Defect {
        tokio::select! {
            biased;
            () = self.is_duplicate.notified() => Defect::Duplicate,
            () = self.is_outdated.notified() => Defect::LostEntries,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_process_with_same_incarnation_is_duplicate() {
        let (own, twin, other) = (
            Identity::new(Incarnation(7), 3, 1),
            Identity::new(Incarnation(7), 3, 2),
            Identity::new(Incarnation(8), 3, 2),
        );
        let forged = Process { nonce: 5, ..own.process };
        let found = [None, Some(own.process), Some(other.process), Some(forged), Some(twin.process)];
        assert_eq!(found.map(|process| own.yields_to(process)), [false, false, false, false, true]);
        let predecessor = Identity::new(Incarnation(7), 2, 4).process;
        let earlier = [predecessor, own.process, other.process, twin.process];
        assert_eq!(earlier.map(|process| own.has_branched_from(process)), [false, false, false, true]);
        let forged = Progress { applied_index: 10, ..twin.progress(9) };
        assert_eq!(
            [twin.progress(9), other.progress(9), forged].map(|it| own.is_own(it)),
            [true, false, false]
        );
    }
}
