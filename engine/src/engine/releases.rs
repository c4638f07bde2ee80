//! Mixed-release clusters: chooses an entry format that all members can read, and stops a member whose
//! release is too old. See `state::release` for how the cluster version is determined.

use super::Engine;
use crate::command::{Command, DowngradeStep};
use crate::engine::Recovered;
use crate::ids::MemberId;
use crate::raft::LogEntry;
use crate::release::{Release, TooNew};
use crate::state::State;

impl Recovered {
    /// Checks that a member can start from this data with this release. Call it for all data recovered from
    /// disk.
    ///
    /// # Errors
    /// A later release wrote the data.
    pub fn check_release(&self, member: MemberId, this: Release) -> Result<(), TooNew> {
        self.state.check_version(member, this)?;
        check_entries(&self.log.entries, this)
    }
}

pub(super) fn check_entries(entries: &[LogEntry], this: Release) -> Result<(), TooNew> {
    let too_new = entries.iter().find_map(|entry| {
        let found = *entry.data.first()?;
        (found > this.format()).then_some(TooNew::Entry { index: entry.index, found, this })
    });
    too_new.map_or(Ok(()), Err)
}

impl Engine {
    /// The entry format that all members can read. A new leader has seen every downgrade that an older
    /// release may already rely on: the second step is in its log, and was persisted in the same write as a
    /// commit index that covers the first step.
    pub(super) fn entry_format(&self) -> u8 {
        self.state.oldest_reader().format()
    }

    /// Proposes the second step of a downgrade. From here on, the leader writes only formats that the older
    /// release can read.
    pub(super) fn lower_version(&mut self) {
        let Some(to) = self.state.downgrade().filter(|to| *to < self.state.cluster_version()) else { return };
        if self.leadership.committed_in_term && self.now >= self.backoff.version {
            self.backoff.version = self.now.plus_ms(self.config.election_timeout_ms);
            self.propose_own(Command::Downgrade(DowngradeStep::Lower(to)));
        }
    }

    /// Fails if this release cannot read a received state, which must then not be installed.
    pub(super) fn check_readable_state(&self, state: &State) -> Result<(), TooNew> {
        state.check_version(self.config.member, self.config.release)
    }

    /// Detects a cluster version above this member's release, whose future entries this member could not
    /// read.
    pub(super) fn note_newer_cluster(&mut self) {
        self.effects.too_new = self.state.check_version(self.config.member, self.config.release).err();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::membership::InitialCluster;
    use crate::raft::{EntryKind, RecoveredLog};
    use crate::release::FORMAT_MAX;
    use crate::snapshot::meta_of;
    use crate::time::Time;

    #[test]
    fn entry_with_newer_format_is_rejected() {
        let entry = |index, format: u8| LogEntry {
            term: 1,
            index,
            kind: EntryKind::default(),
            data: vec![format].into(),
        };
        assert_eq!(check_entries(&[entry(4, FORMAT_MAX)], Release::THIS), Ok(()));
        let found = FORMAT_MAX + 1;
        let refused = check_entries(&[entry(4, FORMAT_MAX), entry(5, found)], Release::THIS);
        assert_eq!(refused, Err(TooNew::Entry { index: 5, found, this: Release::THIS }));
    }

    /// Covers both a recovered state and one received from another member.
    #[test]
    fn state_from_newer_release_is_rejected() {
        let me = MemberId(1);
        let later = Release { minor: Release::THIS.minor + 1, ..Release::THIS };
        let cluster = InitialCluster::new("token", [vec!["http://a".to_owned()]]);
        let recovered = |version| {
            let state = State { version, ..State::first(&cluster) };
            Recovered { meta: meta_of(&state), state, log: RecoveredLog::default() }
        };
        let refused = Err(TooNew::Cluster { found: later, this: Release::THIS });
        assert_eq!(recovered(Release::THIS).check_release(me, Release::THIS), Ok(()));
        assert_eq!(recovered(later).check_release(me, Release::THIS), refused);

        let config = Config::new(me, cluster.id);
        let engine = Engine::recover(config, recovered(Release::THIS), 1, Time::ZERO);
        assert_eq!(engine.check_readable_state(&recovered(Release::THIS).state), Ok(()));
        assert_eq!(engine.check_readable_state(&recovered(later).state), refused);
    }
}
