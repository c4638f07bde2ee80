//! The scenarios and their sizes.

use crate::budget::Load;
use crate::dataset::Dataset;
use crate::large_delete::Request;

#[derive(Clone, Copy)]
pub(crate) enum Workload {
    Restart,
    Budget(Load),
    LargeDelete { request: Request, watched: bool },
}

#[derive(Clone)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    pub(crate) workload: Workload,
    pub(crate) dataset: Dataset,
}

impl Scenario {
    /// Every scenario, with `scale` times its number of keys.
    pub(crate) fn all(scale: f64) -> [Scenario; 12] {
        let scaled = |keys: f64| (keys * scale).round().max(1.0) as u64;
        let history = Dataset::new(scaled(150_000.0), 4_096, 3);
        let keys = Dataset::new(scaled(1_000_000.0), 256, 1);
        let compacted = Dataset::compacted(scaled(1_000_000.0), 64);
        let restart = |name, help, dataset: &Dataset| Scenario {
            name,
            help,
            workload: Workload::Restart,
            dataset: dataset.clone(),
        };
        let delete = |name, help, request, watched| Scenario {
            name,
            help,
            workload: Workload::LargeDelete { request, watched },
            dataset: keys.clone(),
        };
        let budget =
            |name, help, load, dataset| Scenario { name, help, workload: Workload::Budget(load), dataset };
        let (large, medium) =
            (Dataset::new(scaled(20_000.0), 20_000, 1), Dataset::new(scaled(3_000.0), 10_000, 1));
        // More than any budget here holds.
        let endless = || Dataset::new(10_000_000, 16, 1);
        [
            restart("history", "Memory, restart and cold reads: 150,000 keys of 4 KiB, 3 versions", &history),
            restart("keys", "The same with 1,000,000 keys of 256 B", &keys),
            restart("compacted", "The same with 1,000,000 compacted keys of 64 B", &compacted),
            delete("revoke", "Three members revoke a lease with 1,000,000 keys", Request::Revoke, false),
            delete("delete", "One DeleteRange instead of the revoke", Request::DeleteRange, false),
            delete("revoke-watched", "The revoke, with a watcher of the keys", Request::Revoke, true),
            budget("budget-delete", "A watched delete that returns 400 MB", Load::WatchedDelete, large),
            budget("budget-reads", "12 concurrent transactions that read 30 MB each", Load::Reads, medium),
            budget(
                "budget-writes",
                "300 concurrent puts of 1 MB",
                Load::Writes,
                Dataset::new(scaled(300.0), 1_000_000, 1),
            ),
            budget(
                "budget-keys",
                "Keys until NOSPACE, then a delete of all",
                Load::Keys { are_leased: false },
                endless(),
            ),
            budget("budget-leased", "The same with leased keys", Load::Keys { are_leased: true }, endless()),
            budget("budget-leases", "Leases until NOSPACE", Load::Leases, endless()),
        ]
    }

    pub(crate) fn title(&self) -> String {
        match self.workload {
            Workload::Budget(Load::Keys { .. } | Load::Leases) => format!("`{}`", self.name),
            _ => format!("`{}`: {}", self.name, self.dataset),
        }
    }
}
