//! Logs elections and leader changes with the messages of etcd's raft library, which alerts match on.

use crate::line_limit::LineLimit;
use detcd_engine::effects::Effects;
use detcd_engine::engine::Status;
use detcd_engine::ids::MemberId;
use detcd_engine::peer_message::PeerBody;
use detcd_engine::raft::RaftMessageKind;
use detcd_engine::time::Time;
use tracing::info;

#[derive(Debug)]
pub(crate) struct ElectionLog {
    me: MemberId,
    leader: Option<MemberId>,
    campaigns: LineLimit,
}

impl ElectionLog {
    pub(crate) fn new(me: MemberId) -> ElectionLog {
        ElectionLog { me, leader: None, campaigns: LineLimit::new() }
    }

    pub(crate) fn note(&mut self, status: &Status, effects: &Effects, now: Time) {
        let (me, term) = (self.me, status.term);
        let previous = std::mem::replace(&mut self.leader, status.leader);
        match (previous == Some(me), status.leader == Some(me)) {
            (false, true) => info!("{me} became leader at term {term}"),
            (true, false) => info!("{me} became follower at term {term}"),
            _ => {}
        }
        match (previous, status.leader) {
            (None, Some(new)) => info!("raft.node: {me} elected leader {new} at term {term}"),
            (Some(old), None) => info!("raft.node: {me} lost leader {old} at term {term}"),
            (Some(old), Some(new)) if old != new => {
                info!("raft.node: {me} changed leader from {old} to {new} at term {term}");
            }
            _ => {}
        }
        if status.leader.is_none()
            && requests_votes(effects)
            && let Some(left_out) = self.campaigns.due(now)
        {
            info!(left_out, "{me} is starting a new election at term {term}");
        }
    }
}

fn requests_votes(effects: &Effects) -> bool {
    let after_sync = effects.persist.iter().flat_map(|persist| &persist.then_send);
    effects.send.iter().chain(after_sync).any(|message| match &message.body {
        PeerBody::Raft(raft) => matches!(raft.kind, RaftMessageKind::PreVote | RaftMessageKind::Vote),
        _ => false,
    })
}
