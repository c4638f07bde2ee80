//! Checks Raft's invariants (figure 3 and §5.1 of the paper) on every loop iteration of every member and on
//! every sent frame.
//!
//! Votes and acknowledgements count once they are sent. Their durability is checked when the member restarts
//! after a crash: it must still have the term and the entry.

mod forgetting;
mod proof_of_loss;
mod same_request;
mod transport;

pub(crate) use forgetting::{Directory, LogEnd};
pub(crate) use proof_of_loss::Received;
pub use transport::CheckedTransport;

use super::promise::Promise;
use detcd_engine::command::{Command, Proposal, decode_entry};
use detcd_engine::effects::Effects;
use detcd_engine::engine::Status;
use detcd_engine::ids::{CommandId, MemberId};
use detcd_engine::membership::{InitialCluster, Member, MembershipChange};
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::raft::{LogEntry, LogRecord, RaftMessage, RaftMessageKind};
use forgetting::Forgetting;
use same_request::is_same_request;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use twox_hash::XxHash3_128;

/// Tracks the terms, votes and logs of all members. Clones share state.
#[derive(Clone, Debug, Default)]
pub struct Raft(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// The hash of each entry, by index and term.
    entries: BTreeMap<(u64, u64), u128>,
    /// The highest commit index that any member reached in each term.
    committed: BTreeMap<u64, u64>,
    leaders: BTreeMap<u64, String>,
    /// The candidate that each member voted for, by member and term.
    votes: BTreeMap<(MemberId, u64), MemberId>,
    /// The highest term in which a member has sent others a vote or an acknowledgement.
    sent: BTreeMap<MemberId, u64>,
    /// The highest acknowledged index, by member and term.
    acknowledged: BTreeMap<(MemberId, u64), u64>,
    /// Each member's view of the voters, before and after its last applied membership change. Both are the
    /// initial members until it applies one.
    voters: BTreeMap<String, [BTreeSet<MemberId>; 2]>,
    founders: BTreeSet<MemberId>,
    commands: BTreeMap<CommandId, Command>,
    /// The removals in any log, with their indexes.
    removals: Vec<(u64, MemberId)>,
    forgetting: Forgetting,
    /// Each leader's term and commit index after its last loop iteration.
    leads: BTreeMap<String, (u64, u64)>,
    /// The leader's term and a lower bound on its match index, by leader and follower.
    known: BTreeMap<(MemberId, MemberId), (u64, u64)>,
}

impl Raft {
    /// Records the founding members as the initial voters.
    pub fn founded_by(&self, cluster: &InitialCluster) {
        self.with(|inner| inner.founders = cluster.members.keys().copied().collect());
    }

    /// Records the membership that a process starts with, which it may have fetched from a peer.
    pub(super) fn starts_with(&self, name: &str, members: &[Member]) {
        self.with(|inner| inner.note_voters(name, members));
    }

    /// Discards a member's self-votes in the elections after `term` that it did not win. A member with a
    /// corrupt WAL may safely lose them, because no other process counted them.
    pub(super) fn forget_candidacies(&self, member: MemberId, name: &str, term: u64) {
        self.with(|Inner { votes, acknowledged, leaders, sent, .. }| {
            let has_failed = |of: u64| of > term && leaders.get(&of).is_none_or(|leader| leader != name);
            votes.retain(|(voter, of), candidate| [*voter, *candidate] != [member; 2] || !has_failed(*of));
            let own = votes.keys().chain(acknowledged.keys()).filter(|(sender, _)| *sender == member);
            sent.insert(member, own.map(|(_, of)| *of).max().unwrap_or_default());
        });
    }

    /// Returns the members that have a removal entry after `index` in any log.
    pub(crate) fn removals_after(&self, index: u64) -> Vec<MemberId> {
        self.with(|inner| inner.removals.iter().filter(|(at, _)| *at > index).map(|(_, id)| *id).collect())
    }

    /// Checks the state that a member has recovered from its disk, on its first loop iteration after a start.
    ///
    /// # Panics
    /// Panics if the member has lost a term or an entry that it had acknowledged to others.
    pub fn recovers(&self, member: MemberId, name: &str, status: &Status) {
        if self.with(|inner| inner.forgetting.is_unaware(member)) {
            return;
        }
        let (term, last) = (status.term, status.last_index);
        let (sent, acknowledged) = self.with(|inner| {
            let sent = inner.sent.get(&member).copied().unwrap_or_default();
            inner.forget_terms_of(name, sent);
            inner.note_recovered_log(member, status);
            (sent, inner.acknowledged.get(&(member, term)).copied().unwrap_or_default())
        });
        if term < sent || last < acknowledged {
            let how = format!(
                "member {member} came back at term {term} with a log to {last}; it had spoken in term {sent}, and \
                 acknowledged {acknowledged} in term {term}"
            );
            panic!("{}", Promise::PersistedFirst.broken(how));
        }
    }

    /// Checks one loop iteration of a member.
    ///
    /// # Panics
    /// Panics if two logs differ, a new leader lacks a committed entry, or a leader resends acknowledged
    /// entries or commits without a majority.
    pub fn turn(&self, name: &str, effects: &Effects, status: &Status) {
        let after_writes = effects.persist.iter().flat_map(|persist| &persist.then_send);
        let messages: Vec<&PeerMessage> = effects.send.iter().chain(after_writes).collect();
        let records = effects.persist.iter().flat_map(|persist| &persist.records);
        let broken = self.with(|inner| {
            for record in records {
                let LogRecord::Append { entries, .. } = record else { continue };
                for entry in entries {
                    if !inner.entries.contains_key(&(entry.index, entry.term))
                        && let Err(broken) = inner.note_commands(entry)
                    {
                        return Some(broken);
                    }
                    let hash = XxHash3_128::oneshot(&entry.data);
                    if *inner.entries.entry((entry.index, entry.term)).or_insert(hash) != hash {
                        let how = format!("{name} has another entry {} of term {}", entry.index, entry.term);
                        return Some(Promise::LogsMatch.broken(how));
                    }
                }
            }
            inner
                .check_no_resend(&messages)
                .or_else(|| inner.check_leader_complete(name, status))
                .or_else(|| inner.check_commit_majority(name, effects, status))
        });
        assert!(broken.is_none(), "{}", broken.unwrap_or_default());
    }

    /// Records and checks an outgoing frame.
    fn sends(&self, message: &PeerMessage) {
        let (true, PeerBody::Raft(raft)) = (self.with(|inner| inner.admits_frame(message)), &message.body)
        else {
            return;
        };
        let (from, to, term) = (message.from, message.to, raft.term);
        let vote_for = match raft.kind {
            RaftMessageKind::Vote => Some(from),
            RaftMessageKind::VoteResponse if !raft.reject => Some(to),
            _ => None,
        };
        let is_acknowledgement = raft.kind == RaftMessageKind::AppendResponse && !raft.reject;
        let before = self.with(|inner| {
            if vote_for.is_some() || is_acknowledgement {
                let sent = inner.sent.entry(from).or_default();
                *sent = (*sent).max(term);
            }
            if is_acknowledgement {
                let acknowledged = inner.acknowledged.entry((from, term)).or_default();
                *acknowledged = (*acknowledged).max(raft.index);
            }
            vote_for.map(|candidate| (candidate, *inner.votes.entry((from, term)).or_insert(candidate)))
        });
        if let Some((candidate, first)) = before {
            let how = format!("in term {term} member {from} voted for {first} and for {candidate}");
            assert!(candidate == first, "{}", Promise::OneVote.broken(how));
        }
    }

    fn with<T>(&self, look: impl FnOnce(&mut Inner) -> T) -> T {
        look(&mut self.0.lock().expect("no panic while it is held"))
    }
}

impl Inner {
    /// Records the commands that have an effect before they are applied. Two commands with the same ID are an
    /// error, because the client of one would get the outcome of the other.
    fn note_commands(&mut self, entry: &LogEntry) -> Result<(), String> {
        for Proposal { id, command, .. } in decode_entry(entry.data.clone()).unwrap_or_default() {
            match &command {
                Command::Attributes(own) => {
                    self.forgetting.incarnations.entry(own.id).or_default().insert(own.incarnation);
                }
                Command::Membership(MembershipChange::Remove(id), _) => {
                    self.removals.push((entry.index, *id))
                }
                // Skip the rejection, because it reuses the command ID of the change that it replaces.
                Command::MembershipRefused(_) => continue,
                _ => {}
            }
            if id.number > 0
                && !is_same_request(self.commands.entry(id).or_insert_with(|| command.clone()), &command)
            {
                return Err(Promise::Once.broken(format!("ID {id:?} was used for two commands")));
            }
        }
        Ok(())
    }

    fn note_voters(&mut self, name: &str, members: &[Member]) {
        let before = self.voters.get(name).map_or(&self.founders, |[_, last]| last).clone();
        let now = members.iter().filter(|member| !member.is_learner).map(|member| member.id).collect();
        self.voters.insert(name.to_owned(), [before, now]);
    }

    /// Detects a leader that resends acknowledged entries. A heartbeat's commit index never exceeds what the
    /// follower has acknowledged, so it is a lower bound on the leader's match index. Messages are checked
    /// when they are created, because those that wait for the disk can be overtaken by later ones. The order
    /// within one loop iteration is unknown.
    fn check_no_resend(&mut self, messages: &[&PeerMessage]) -> Option<String> {
        let of_kind = |wanted: RaftMessageKind| {
            messages.iter().filter_map(move |message| match &message.body {
                PeerBody::Raft(raft) if raft.kind == wanted => Some((message.from, message.to, raft)),
                _ => None,
            })
        };
        for (leader, member, RaftMessage { term, index, .. }) in of_kind(RaftMessageKind::Append) {
            let (known_in, known) = self.known.get(&(leader, member)).copied().unwrap_or_default();
            if known_in == *term && *index < known {
                let how = format!(
                    "in term {term} {leader} sent {member} what follows {index}, and {known} was acknowledged"
                );
                return Some(Promise::NeverBack.broken(how));
            }
        }
        for (leader, member, RaftMessage { term, commit, .. }) in of_kind(RaftMessageKind::Heartbeat) {
            let known = self.known.entry((leader, member)).or_default();
            *known = (*known).max((*term, *commit));
        }
        None
    }

    /// When a leader advances its commit index, a majority must have acknowledged that index in its term. The
    /// same loop iteration may apply a membership change, so a majority of the old or the new voters is
    /// enough.
    fn check_commit_majority(&mut self, name: &str, effects: &Effects, status: &Status) -> Option<String> {
        if let Some(members) = &effects.members {
            self.note_voters(name, members);
        }
        let founders = &self.founders;
        let voters =
            self.voters.entry(name.to_owned()).or_insert_with(|| [founders.clone(), founders.clone()]);
        let Some(leader) = status.leader.filter(|_| status.is_leader) else {
            self.leads.remove(name);
            return None;
        };
        let Status { term, committed, .. } = *status;
        let previous = self.leads.insert(name.to_owned(), (term, committed));
        let has_advanced = previous.is_some_and(|(of, index)| of == term && committed > index);
        let has_it = |voter: &&MemberId| {
            **voter == leader
                || self.acknowledged.get(&(**voter, term)).is_some_and(|index| *index >= committed)
        };
        let is_held = |voters: &BTreeSet<MemberId>| voters.iter().filter(has_it).count() > voters.len() / 2;
        (has_advanced && !voters.iter().any(is_held)).then(|| {
            let how =
                format!("in term {term} {name} has committed {committed}, and the voters are {voters:?}");
            Promise::CommittedByMajority.broken(how)
        })
    }

    /// Forgets the terms after `sent` in which `name` was the leader. A sole voter leads before its term is
    /// durable, because no other member sees the term. After a crash, it may lead in that term again with
    /// different entries. Any other leader has already sent its term in its vote requests.
    fn forget_terms_of(&mut self, name: &str, sent: u64) {
        let lost: Vec<u64> = self
            .leaders
            .range(sent + 1..)
            .filter(|(_, leader)| *leader == name)
            .map(|(term, _)| *term)
            .collect();
        for term in lost {
            self.leaders.remove(&term);
            self.entries.retain(|(_, of), _| *of != term);
        }
    }

    fn check_leader_complete(&mut self, name: &str, status: &Status) -> Option<String> {
        let known = self.committed.entry(status.term).or_default();
        *known = (*known).max(status.committed);
        if !status.is_leader || self.leaders.contains_key(&status.term) {
            return None;
        }
        self.leaders.insert(status.term, name.to_owned());
        let committed = self.committed.range(..=status.term).map(|(_, index)| *index).max().unwrap_or(0);
        (status.last_index < committed).then(|| {
            Promise::LeaderComplete.broken(format!(
                "{name} leads in term {} with a log to {}, and {committed} was committed",
                status.term, status.last_index
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use detcd_engine::effects::Persist;
    use detcd_engine::ids::{Incarnation, PersistId};
    use detcd_engine::raft::EntryKind;
    use detcd_engine::release::Release;

    fn status(term: u64, last_index: u64, committed: u64, is_leader: bool) -> Status {
        Status {
            is_ready: true,
            is_leader,
            leader: None,
            term,
            last_index,
            committed,
            applied: committed,
            revision: 1,
            compacted_revision: -1,
            state_bytes: 0,
            forgotten_bytes: 0,
            live_bytes: 0,
            quota_bytes: 0,
            alarms: Vec::new(),
            is_learner: false,
            cluster_version: Release::THIS,
            storage_version: Release::THIS,
            downgrade: None,
            auth_enabled: false,
            auth_revision: 1,
        }
    }

    fn message(from: u64, to: u64, kind: RaftMessageKind, term: u64, index: u64) -> PeerMessage {
        PeerMessage {
            from: MemberId(from),
            from_incarnation: Incarnation(1),
            to: MemberId(to),
            to_incarnation: None,
            body: PeerBody::Raft(RaftMessage { kind, term, index, ..RaftMessage::default() }),
        }
    }

    fn appends(term: u64, index: u64, data: &'static str) -> Effects {
        let data = Bytes::from(data);
        let entries = vec![LogEntry { term, index, kind: EntryKind::Commands, data }];
        let records = vec![LogRecord::Append { hard_state: None, entries }];
        let persist = Some(Persist { id: PersistId(1), records, then_send: Vec::new() });
        Effects { persist, ..Effects::default() }
    }

    fn promise_broken(act: impl FnOnce(&Raft) + std::panic::UnwindSafe) -> Option<Promise> {
        let panic = std::panic::catch_unwind(|| act(&Raft::default())).err()?;
        Promise::of(panic.downcast_ref::<String>().unwrap())
    }

    #[test]
    fn detects_term_or_entry_lost_in_restart() {
        use RaftMessageKind::{AppendResponse, VoteResponse};
        let after = |kind, index, status: Status| {
            promise_broken(move |raft| {
                raft.sends(&message(1, 2, kind, 5, index));
                raft.recovers(MemberId(1), "m0", &status);
            })
        };
        assert_eq!(after(AppendResponse, 7, status(5, 7, 0, false)), None);
        assert_eq!(after(AppendResponse, 7, status(6, 3, 0, false)), None, "replaced by a later leader");
        assert_eq!(after(AppendResponse, 7, status(5, 6, 0, false)), Some(Promise::PersistedFirst));
        assert_eq!(after(VoteResponse, 0, status(4, 9, 0, false)), Some(Promise::PersistedFirst));
    }

    #[test]
    fn witness_log_includes_recovered_entry_that_it_never_acknowledged() {
        let (raft, witness) = (Raft::default(), MemberId(3).to_witness());
        for index in [9, 10] {
            raft.turn("m0", &appends(4, index, "a"), &status(4, index, 0, false));
        }
        raft.sends(&message(witness.0, 1, RaftMessageKind::AppendResponse, 4, 9));
        assert_eq!(raft.electable_log(witness), (4, 9));
        raft.recovers(witness, "m2", &status(4, 10, 9, false));
        assert_eq!(raft.electable_log(witness), (4, 10));
    }

    #[test]
    fn repair_may_forget_only_failed_candidacy() {
        let after = |kind, has_won| {
            promise_broken(move |raft| {
                raft.sends(&message(1, 2, kind, 5, 0));
                raft.turn("m0", &Effects::default(), &status(5, 9, 0, has_won));
                raft.forget_candidacies(MemberId(1), "m0", 4);
                raft.recovers(MemberId(1), "m0", &status(4, 9, 0, false));
            })
        };
        assert_eq!(after(RaftMessageKind::Vote, false), None);
        assert_eq!(after(RaftMessageKind::Vote, true), Some(Promise::PersistedFirst));
        assert_eq!(after(RaftMessageKind::VoteResponse, false), Some(Promise::PersistedFirst));
    }

    #[test]
    fn detects_two_votes_in_one_term() {
        let votes = |candidates: [u64; 2]| {
            promise_broken(move |raft| {
                for to in candidates {
                    raft.sends(&message(1, to, RaftMessageKind::VoteResponse, 5, 0));
                }
            })
        };
        assert_eq!(votes([2, 2]), None);
        assert_eq!(votes([2, 3]), Some(Promise::OneVote));
    }

    #[test]
    fn detects_resend_of_acknowledged_entries() {
        let heartbeat = || {
            let mut message = message(1, 2, RaftMessageKind::Heartbeat, 5, 0);
            if let PeerBody::Raft(body) = &mut message.body {
                body.commit = 7;
            }
            message
        };
        let leads = |turns: Vec<Effects>| {
            promise_broken(move |raft| {
                turns.iter().for_each(|turn| raft.turn("m0", turn, &status(6, 9, 7, false)))
            })
        };
        let sends = |term: u64, index: u64| {
            let append = message(1, 2, RaftMessageKind::Append, term, index);
            let later = Persist { id: PersistId(1), records: Vec::new(), then_send: vec![append] };
            let beats = Effects { send: vec![heartbeat()], ..Effects::default() };
            (beats, Effects { persist: Some(later), ..Effects::default() })
        };
        let after_heartbeat = |term, index| {
            let (beats, appends) = sends(term, index);
            leads(vec![beats, appends])
        };
        assert_eq!(
            (after_heartbeat(5, 7), after_heartbeat(6, 3)),
            (None, None),
            "the log may differ in another term"
        );
        assert_eq!(after_heartbeat(5, 6), Some(Promise::NeverBack));
        let (beats, appends) = sends(5, 6);
        assert_eq!(leads(vec![appends, beats]), None, "the append was created first");
    }

    #[test]
    fn detects_commit_without_majority() {
        use RaftMessageKind::AppendResponse;
        let commits = |acknowledged: Vec<(u64, u64)>| {
            promise_broken(move |raft| {
                raft.founded_by(&InitialCluster::new(
                    "test",
                    ["a", "b", "c"].map(|url| vec![url.to_owned()]),
                ));
                let voters: Vec<MemberId> = raft.with(|inner| inner.founders.iter().copied().collect());
                let leads = |committed| Status { leader: Some(voters[0]), ..status(5, 9, committed, true) };
                raft.turn("m0", &Effects::default(), &leads(3));
                for (voter, index) in acknowledged {
                    let from = voters.get(usize::try_from(voter).unwrap()).map_or(99, |voter| voter.0);
                    raft.sends(&message(from, voters[0].0, AppendResponse, 5, index));
                }
                raft.turn("m0", &Effects::default(), &leads(7));
            })
        };
        assert_eq!(commits(vec![(1, 7)]), None);
        for too_few in [vec![], vec![(1, 6), (2, 6)], vec![(3, 7)]] {
            assert_eq!(commits(too_few.clone()), Some(Promise::CommittedByMajority), "{too_few:?}");
        }
    }

    #[test]
    fn detects_log_mismatch_and_incomplete_leader() {
        let logs = |second: &'static str| {
            promise_broken(move |raft| {
                raft.turn("m0", &appends(2, 3, "a"), &status(2, 3, 0, false));
                raft.turn("m1", &appends(2, 3, second), &status(2, 3, 0, false));
            })
        };
        assert_eq!((logs("a"), logs("b")), (None, Some(Promise::LogsMatch)));
        let again = |has_asked: bool| {
            promise_broken(move |raft| {
                if has_asked {
                    raft.sends(&message(1, 2, RaftMessageKind::Vote, 2, 2));
                }
                raft.turn("m0", &appends(2, 3, "a"), &status(2, 2, 0, true));
                raft.recovers(MemberId(1), "m0", &status(2, 2, 0, false));
                raft.turn("m0", &appends(2, 3, "b"), &status(2, 2, 0, true));
            })
        };
        assert_eq!(
            (again(false), again(true)),
            (None, Some(Promise::LogsMatch)),
            "only a term that was never sent may be reused"
        );
        let leads = |term, last_index| {
            promise_broken(move |raft| {
                raft.turn("m0", &Effects::default(), &status(4, 9, 9, false));
                raft.turn("m1", &Effects::default(), &status(term, last_index, 3, true));
            })
        };
        assert_eq!((leads(5, 9), leads(3, 5)), (None, None), "an old term's leader may lack later entries");
        assert_eq!(leads(5, 8), Some(Promise::LeaderComplete));
    }
}
