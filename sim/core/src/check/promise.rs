//! The invariants. Each has a stable name, which case files contain, and a sentence that starts its failure
//! message.

use std::fmt::Display;

macro_rules! promises {
    ($($promise:ident $name:literal $text:literal;)*) => {
        /// An invariant that the simulator checks.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Promise { $(#[doc = $text] $promise,)* }

        impl Promise {
            /// All invariants.
            pub const ALL: &'static [Promise] = &[$(Promise::$promise,)*];

            /// Returns the snake_case name used in tables and files.
            pub fn name(self) -> &'static str {
                match self { $(Promise::$promise => $name,)* }
            }

            /// Returns the invariant as a sentence.
            pub fn text(self) -> &'static str {
                match self { $(Promise::$promise => $text,)* }
            }
        }
    };
}

promises! {
    OneLeader "one_leader" "a term has at most one leader";
    OneVote "one_vote" "a member votes at most once per term, across restarts";
    Monotone "monotone" "term, commit index and applied index never decrease";
    LogsMatch "logs_match" "entries with the same index and term are identical";
    LeaderComplete "leader_complete" "a leader has every entry committed before its term";
    CommittedByMajority "committed_by_majority" "a committed entry is on a majority of the voters";
    NeverBack "never_back" "a leader does not resend entries that a member has acknowledged";
    PersistedFirst "persisted_first" "acknowledged entries and votes are durable";
    ReplicasAgree "replicas_agree" "members agree on the state at every applied index";
    Imposters "strangers" "a member whose disk was replaced cannot take part";
    Planted "planted" "a snapshot from a non-leader is neither stored nor installed";
    Starts "starts" "a member starts after any crash";
    StaysUp "stays_up" "a member does not exit on its own";
    EndsWithItsDisk "ends_with_its_disk" "a member exits when it cannot write its log or snapshot";
    MemoryDamage "memory_damage" "a member exits when a scrub meets corrupt memory";
    FramesAccepted "frames_accepted" "a valid frame is accepted";
    FaultsRefused "faults_refused" "a corrupt, misrouted or foreign frame is rejected";
    SameHistory "same_history" "all members report the same history";
    Answers "answers" "an idle member responds";
    NoRefusal "no_refusal" "a valid request is not rejected";
    Linearizable "linearizable" "the store is linearizable";
    Acknowledged "acknowledged" "every response agrees with the store's history";
    OnlyAsked "only_asked" "every write was requested by a client";
    Once "once" "a request is applied at most once";
    PastState "past_state" "a serializable read sees some past state";
    Compaction "compaction" "compaction removes exactly the compacted revisions";
    WatchOrdered "watch_ordered" "a watch is ordered";
    WatchUnique "watch_unique" "a watch delivers no event twice";
    WatchReliable "watch_reliable" "a watch omits no event";
    WatchAtomic "watch_atomic" "a watch delivers a revision's events together";
    WatchBookmarks "watch_bookmarks" "a progress notification follows all earlier events";
    WatchReported "watch_reported" "an idle watch that requested progress notifications receives them";
    WatchEvents "watch_events" "an event has the right key, value, versions and previous value";
    WatchCancels "watch_cancels" "a watch is cancelled only on request, on rejection or by compaction";
    LeaseNotEarly "lease_not_early" "a lease does not expire early";
    LeaseNotLate "lease_not_late" "a lease without keepalives expires in time";
    LeaseGone "lease_gone" "an expired or revoked lease cannot be used";
    LeaseAtomic "lease_atomic" "a lease's keys are deleted in one revision";
    Permissions "permissions" "a user can do exactly what its roles permit";
    Credentials "credentials" "a password or token works only until it is revoked";
    SameUsers "same_users" "every member has the users and roles of the log";
    Alarm "alarm" "no write succeeds during a CORRUPT alarm";
    Backups "backups" "a backup holds a past state, and a cluster can be restored from it";
    FencedWrites "one_in_seat" "only the oldest key under a prefix makes fenced writes";
    QueueOnce "queue_once" "a queue element is dequeued at most once, and only after it was enqueued";
    GivenBack "given_back" "a member frees the resources of departed clients and its obsolete snapshots";
    Progress "progress" "after the faults end, every client is served";
    Converges "converges" "after the faults end, all members reach the same index";
    SnapshotReadable "snapshot_readable" "a snapshot is readable when it gets its name";
    LockHolder "lock_holder" "the Lock service grants a lock only to its oldest waiter";
    ElectionLeader "election_leader" "the Election service elects and reports only the oldest candidate";
    WitnessHasNoData "witness_has_no_data" "no user data reaches a witness";
    WitnessNeverLeads "witness_never_leads" "a witness never campaigns";
    LiveMemberStays "live_member_stays" "a running member is not replaced";
    OwnDirectory "own_directory" "a member changes only the directory that it has locked";
    NoVoteAfterLoss "no_vote_after_loss" "a member that knows that it lacks entries does not vote";
    LossNoticed "loss_noticed" "a member notices when a leader proves that it lacks entries";
    OneHistory "one_history" "members that reach each other serve one history";
    NothingOverwritten "nothing_overwritten" "committed data on a disk is replaced only by its continuation";
    NoFalseAlarm "no_false_alarm" "a member reports two histories only after a fork";
    Model "model" "sequential requests have the results of the model";
    Recovery "recovery" "a recovery command keeps the old data, stops at a mistake, and finishes when it is repeated";
}

impl Promise {
    /// Formats the failure message for a violation.
    pub fn broken(self, how: impl Display) -> String {
        format!("invariant violated: {}, but {how}", self.text())
    }

    /// Returns the invariant that a failure message names, or `None` for one of the engine's own assertions.
    pub fn of(failure: &str) -> Option<Promise> {
        let said = failure.strip_prefix("invariant violated: ")?;
        Promise::ALL.iter().copied().find(|promise| said.starts_with(promise.text()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_message_identifies_invariant() {
        for promise in Promise::ALL {
            assert_eq!(Promise::of(&promise.broken("it was")), Some(*promise));
        }
        assert_eq!(Promise::of("assertion failed"), None);
    }
}
