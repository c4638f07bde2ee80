//! Chooses a member's memory budget, follows a cgroup limit that changes, and tells beforehand whether data will fit.

use detcd_engine::command::COMMAND_BYTES_MAX;
use detcd_flags::Settings;
use detcd_member::disk::real::RealDisk;
use detcd_member::handle::MemberHandle;
use detcd_member::member::offline;
use detcd_member::metrics::Metrics;
use detcd_net::limit_changes;
use detcd_net::resources::{available_memory_bytes, memory_limit_files};
use std::sync::{Arc, Mutex};
use tracing::{info, warn};

/// A large write is in memory about four times at once while it is replicated. The rest is a margin.
const COPIES_OF_A_WRITE: u64 = 8;

fn budget_bytes(settings: &Settings) -> Option<u64> {
    settings.memory_budget_bytes.or_else(available_memory_bytes)
}

/// Logs the budget, and what is wrong with it.
pub(crate) fn choose(settings: &Settings) -> Option<u64> {
    let (budget_bytes, available_bytes) = (budget_bytes(settings), available_memory_bytes());
    if settings.memory_budget_bytes.zip(available_bytes).is_some_and(|(budget, available)| budget > available)
    {
        warn!(
            budget_bytes,
            available_bytes, "--memory-budget-bytes exceeds the cgroup limit or the host's memory"
        );
    }
    let request_bytes_max = settings.server.request_bytes_max as u64;
    if budget_bytes.is_some_and(|budget| request_bytes_max > budget / COPIES_OF_A_WRITE) {
        warn!(
            request_bytes_max,
            budget_bytes,
            "a write of --max-request-bytes can exceed the memory budget; lower it to an eighth of the budget, or provide more memory"
        );
    }
    if settings.server.request_bytes_max > COMMAND_BYTES_MAX {
        warn!(
            request_bytes_max,
            limit_bytes = COMMAND_BYTES_MAX,
            "--max-request-bytes exceeds the largest write that can be read back; larger writes are rejected"
        );
    }
    info!(budget_bytes, "set the memory budget");
    budget_bytes
}

/// Each call of the result sets the budget to the available memory.
pub(crate) fn follower(member: MemberHandle) -> impl Fn() + Clone {
    let previous = Arc::new(Mutex::new(None));
    move || {
        // Clones take turns, so that an earlier reading cannot overwrite a later one.
        let mut previous = previous.lock().expect("no panic while it is held");
        let (latest, old_bytes) = (available_memory_bytes(), member.memory().limits().memory_bytes);
        // One failed read of a cgroup file would give the host's memory, so an increase must be seen twice.
        let is_confirmed = std::mem::replace(&mut *previous, latest) == latest || latest < Some(old_bytes);
        if let Some(budget_bytes) = latest.filter(|latest| is_confirmed && *latest != old_bytes) {
            info!(budget_bytes, old_bytes, "the available memory has changed; set the memory budget");
            member.set_memory_budget(budget_bytes);
        }
    }
}

/// Calls a [`follower`] as soon as a cgroup limit is written.
pub(crate) async fn follow_writes(follower: impl Fn()) {
    if let Err(error) = limit_changes::follow(memory_limit_files(), follower).await {
        info!(%error, "cannot watch the cgroup's memory limit; checking it once a second");
    }
}

/// A warning if a member with these settings would have less memory than its keys need.
pub(crate) fn shortage(settings: &Settings, needed_bytes: u64) -> Option<String> {
    let budget_bytes = budget_bytes(settings).filter(|budget_bytes| *budget_bytes < needed_bytes)?;
    Some(format!(
        "the keys in {} need a memory budget of about {} MiB, but it is {} MiB here; provide more memory or raise \
         --memory-budget-bytes, or the member will reject writes and may run out of memory",
        settings.server.data_dir.display(),
        needed_bytes.div_ceil(1 << 20),
        budget_bytes >> 20
    ))
}

/// A warning if the keys in the data directory do not fit. It takes no lock, so the member may be running.
pub async fn check_directory(settings: &Settings) -> Option<String> {
    let disk = RealDisk::start(Metrics::new().disk).ok()?;
    shortage(settings, offline::estimate_budget(&disk, &settings.server.data_dir).await?)
}
