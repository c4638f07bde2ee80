//! A process supervisor: a member that ends by itself is started again. First its error is checked: a member may end
//! only if its disk failed, and may refuse to start only if its disk was damaged.

use super::Cluster;
use super::replace::Replacement;
use crate::check::Promise;
use detcd_engine::simulation::memory;
use madsim::runtime::Handle;
use madsim::time::sleep;
use server_sim::disk::data_dir::DataDirError;
use server_sim::disk::snapshot_file::ReadError;
use server_sim::disk::wal::OpenError;
use server_sim::member::{MemberError, StartError};
use tokio::sync::mpsc;

/// A member ended by itself.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) place: usize,
    /// Which of its boots.
    pub(super) boot: u32,
    pub(super) end: End,
}

/// How.
#[derive(Debug)]
pub(super) enum End {
    NotStarted(StartError),
    Failed(MemberError),
}

/// What follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Restart,
    StaysDown,
    /// It was removed; another comes in its place.
    Leaves,
}

impl Cluster {
    /// Ends with the run.
    pub(super) async fn supervise(self, mut ended: mpsc::UnboundedReceiver<Ended>) {
        while let Some(Ended { place, boot, end }) = ended.recv().await {
            let is_current = {
                let slot = self.slot(place);
                slot.up.is_some() && slot.boots == boot
            };
            // Its machine lost power meanwhile: its error is of no importance.
            if !is_current || self.machine(place).is_down() {
                continue;
            }
            let verdict = self.check_end(place, &end);
            let node = {
                let mut slot = self.slot(place);
                self.0.trace.begins(&slot.name, "down", format_args!("ends, {verdict:?}: {}", text(&end)));
                slot.machine.process_ends();
                slot.is_lost |= verdict == Verdict::StaysDown;
                if verdict == Verdict::Leaves {
                    slot.replacement = Replacement::Vacant;
                }
                self.0.network.process_ends(slot.id);
                slot.up.take().expect("it is current").node
            };
            Handle::current().kill(node.id());
            let cluster = self.clone();
            madsim::task::spawn(async move {
                sleep(cluster.0.restart).await;
                cluster.start(place);
            });
        }
    }

    fn check_end(&self, place: usize, end: &End) -> Verdict {
        let was_removed =
            matches!(end, End::Failed(MemberError::Removed) | End::NotStarted(StartError::Removed { .. }));
        if was_removed && self.slot(place).replacement == Replacement::Leaves {
            return Verdict::Leaves;
        }
        if matches!(end, End::Failed(MemberError::MemoryDamaged(_))) && memory::is_damaged(self.id(place).0) {
            return Verdict::Restart;
        }
        let machine = self.machine(place);
        if machine.has_forgotten() && matches!(end, End::Failed(MemberError::LogLost(_))) {
            return Verdict::Restart;
        }
        let (is_of_disk, promise) = match end {
            End::NotStarted(error) => (is_of_disk(error), Promise::Starts),
            End::Failed(error) => (matches!(error, MemberError::Disk(_)), Promise::StaysUp),
        };
        if is_of_disk && machine.has_failed() {
            return Verdict::Restart;
        }
        let text = text(end);
        // It lagged, and its peers have compacted a value that is corrupt here.
        if is_of_disk && machine.is_damaged() && text.contains("the next start fetches their state") {
            return Verdict::Restart;
        }
        let is_start = matches!(end, End::NotStarted(_));
        assert!(
            is_start && !is_of_disk && machine.explains(&text),
            "{}",
            promise.broken(format!(
                "member {place} exited without a disk failure or a named corrupt file: {text}"
            ))
        );
        // The member that remembers may be down for longer than a start waits.
        if machine.has_forgotten() { Verdict::Restart } else { Verdict::StaysDown }
    }
}

fn is_of_disk(error: &StartError) -> bool {
    matches!(
        error,
        StartError::Disk(_)
            | StartError::DataDir(DataDirError::Disk(_))
            | StartError::Wal(OpenError::Disk(_))
            | StartError::Snapshot(ReadError::Disk(_))
    )
}

fn text(end: &End) -> String {
    match end {
        End::NotStarted(error) => error.to_string(),
        End::Failed(error) => error.to_string(),
    }
}
