//! Members of different releases: what a leader writes so that all can read it, and what becomes of a member that the
//! others have left behind. How the cluster's version comes about stands in `state::release`.

use super::Engine;
use crate::command::{Command, DowngradeStep};
use crate::engine::Recovered;
use crate::ids::MemberId;
use crate::raft::LogEntry;
use crate::release::{Release, TooNew};
use crate::state::State;

impl Recovered {
    /// Whether a member can go on from here with this release. To be asked of whatever a disk held.
    ///
    /// # Errors
    /// A later release wrote it.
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
    /// In what format entries are written, so that all members can read them. A new leader knows of every downgrade that
    /// another release may already take part in: its second step is in the log, and what comes with that into a log, in one
    /// write, says that the first is committed.
    pub(super) fn entry_format(&self) -> u8 {
        self.state.oldest_reader().format()
    }

    /// The second step of a downgrade, a leader's: from here on it writes nothing that the older release cannot read.
    pub(super) fn lower_version(&mut self) {
        let Some(to) = self.state.downgrade().filter(|to| *to < self.state.cluster_version()) else { return };
        if self.leadership.committed_in_term && self.now >= self.backoff.version {
            self.backoff.version = self.now.plus_ms(self.config.election_timeout_ms);
            self.propose_own(Command::Downgrade(DowngradeStep::Lower(to)));
        }
    }

    /// A received state that this release cannot read must not be installed.
    pub(super) fn check_readable_state(&self, state: &State) -> Result<(), TooNew> {
        state.check_version(self.config.member, self.config.release)
    }

    /// The others have come to a release beyond this one: what they write next cannot be read here.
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
    fn an_entry_of_a_later_format_is_refused() {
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

    /// At a start, and where another member sends it.
    #[test]
    fn a_state_of_a_later_release_is_refused() {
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
