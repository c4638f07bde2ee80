//! Starts a member with settings that `MemberConfig` does not have.

use super::initialize::Opening;
use super::start::open_and_start;
use super::{Deps, Member, MemberConfig, StartError};
use detcd_engine::config::Config;
use detcd_engine::interface::Setup;
use detcd_engine::state::State;
use detcd_engine::storage::Limits;
use std::path::PathBuf;

/// Settings for starting a member, besides those in `MemberConfig`. The free functions use the defaults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// `--memory-budget-bytes`; `None` for no limit.
    pub memory_budget_bytes: Option<u64>,
    /// `--snapshot-catchup-entries`: a follower that is more commands behind gets a snapshot. With `None`,
    /// the WAL is retained for it up to a size that depends on the state.
    #[doc(hidden)]
    pub catch_up_entries: Option<u64>,
    /// Whether the member was restored from a backup and keeps its leases from expiring until applications
    /// use them.
    #[doc(hidden)]
    pub is_on_standby: bool,
    /// `--leader-priority`.
    #[doc(hidden)]
    pub leader_priority: u64,
    /// `--compact-on-pressure`.
    #[doc(hidden)]
    pub compacts_on_pressure: bool,
    /// Whether the host restarts the member after a `MemberError::planned_restart`.
    #[doc(hidden)]
    pub may_restart: bool,
}

impl Options {
    fn limits(self) -> Limits {
        self.memory_budget_bytes.map_or_else(Limits::default, Limits::of_budget)
    }

    fn setup(self) -> Setup {
        let mut setup = Setup::default();
        setup.limits = self.limits();
        setup.reads_wal = true;
        setup.catch_up_commands_max = self.catch_up_entries;
        setup.is_on_standby = self.is_on_standby;
        setup.leader_priority = self.leader_priority;
        setup.compacts_on_pressure = self.compacts_on_pressure;
        setup
    }

    async fn open(self, opening: Opening, deps: Deps, seed: u64) -> Result<Member, StartError> {
        open_and_start(Opening { may_restart: self.may_restart, ..opening }, self.setup(), deps, seed).await
    }

    /// Like [`start`](super::start).
    pub async fn start(self, config: MemberConfig, deps: Deps, seed: u64) -> Result<Member, StartError> {
        let first = State::first(&config.initial_cluster);
        self.open(Opening::with(config, first, self.limits()), deps, seed).await
    }

    /// Like [`join`](super::join).
    pub async fn join(self, config: MemberConfig, deps: Deps, seed: u64) -> Result<Member, StartError> {
        let first = State::joining(&config.initial_cluster);
        self.open(Opening::with(config, first, self.limits()), deps, seed).await
    }

    /// Like [`restart`](super::restart).
    pub async fn restart(
        self,
        engine: Config,
        data_dir: PathBuf,
        wal_segment_bytes: u64,
        deps: Deps,
        seed: u64,
    ) -> Result<Member, StartError> {
        let opening = Opening::existing(engine, data_dir, wal_segment_bytes, self.limits());
        self.open(opening, deps, seed).await
    }

    /// Like [`survive`](super::survive).
    pub async fn survive(
        self,
        engine: Config,
        data_dir: PathBuf,
        wal_segment_bytes: u64,
        deps: Deps,
        seed: u64,
    ) -> Result<Member, StartError> {
        let opening = Opening {
            is_survivor: true,
            ..Opening::existing(engine, data_dir, wal_segment_bytes, self.limits())
        };
        self.open(opening, deps, seed).await
    }
}
