//! The invariants. A macro cannot shadow a glob import, so they have their own module.

use sim_core::check as full;

macro_rules! promises {
    ($($promise:ident,)*) => {
        subset! { #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)] enum Promise { $($promise,)* } }

        impl Promise {
            pub const ALL: &'static [Promise] = &[$(Promise::$promise,)*];
        }
    };
}

promises! {
    OneLeader, OneVote, Monotone, LogsMatch, LeaderComplete, CommittedByMajority, NeverBack, PersistedFirst, ReplicasAgree,
    Imposters, Planted, Starts, StaysUp, EndsWithItsDisk, MemoryDamage, FramesAccepted, FaultsRefused, SameHistory, Answers,
    NoRefusal, Linearizable, Acknowledged, OnlyAsked, Once, PastState, Compaction, WatchOrdered, WatchUnique, WatchReliable,
    WatchAtomic, WatchBookmarks, WatchReported, WatchEvents, WatchCancels, LeaseNotEarly, LeaseNotLate, LeaseGone,
    LeaseAtomic, Permissions, Backups, FencedWrites, QueueOnce, GivenBack, Progress, Converges, SnapshotReadable, LockHolder,
    ElectionLeader, WitnessHasNoData, WitnessNeverLeads, LiveMemberStays,
}

impl Promise {
    pub fn name(self) -> &'static str {
        full::Promise::from(&self).name()
    }

    pub fn text(self) -> &'static str {
        full::Promise::from(&self).text()
    }

    pub fn broken(self, how: impl std::fmt::Display) -> String {
        full::Promise::from(&self).broken(how)
    }

    /// `None` for an assertion, and for a later invariant.
    pub fn of(failure: &str) -> Option<Promise> {
        Promise::narrow(full::Promise::of(failure)?)
    }
}
