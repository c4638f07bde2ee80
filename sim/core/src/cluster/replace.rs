//! Member replacement. An operator removes a member, whose process may keep running for a while, and adds a
//! new one with an empty disk, as a voter or as a learner that is then promoted. Any request may fail or lose
//! its response, so each change is retried until a member list confirms it.
//!
//! Several replacements may run concurrently, even while the same machine rejoins automatically.

use super::Cluster;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use detcd_engine::probe;
use detcd_engine::request::{MembershipChange, Request, Response};
use madsim::time::{sleep, timeout};
use server_sim::handle::MemberHandle;
use std::time::Duration;

/// The operator's request timeout.
const PATIENCE: Duration = Duration::from_secs(3);
/// The delay between attempts.
const RETRY: Duration = Duration::from_millis(200);

/// The state of a machine's member replacement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Replacement {
    /// No replacement is in progress.
    #[default]
    None,
    /// The member is being removed, and its process may exit.
    Leaves,
    /// The machine has no member.
    Vacant,
    /// The new member has been added, and may need promotion.
    Comes,
}

impl Cluster {
    /// Replaces the member on machine `place`, unless a replacement is already in progress.
    pub(crate) async fn replace(self, place: usize, as_learner: bool, lingers: Duration) {
        {
            let mut slot = self.slot(place);
            if slot.replacement != Replacement::None {
                return;
            }
            slot.replacement = Replacement::Leaves;
        }
        self.remove_all_at(place).await;
        sleep(lingers).await;
        self.retire(place);
        self.remove_all_at(place).await;
        self.add(place, as_learner).await;
    }

    /// Adds a voter on a machine that has an empty disk.
    pub(crate) async fn add(&self, place: usize, as_learner: bool) {
        let (new, peer_urls) = self.next_member(place);
        self.network().register(&peer_urls, place);
        self.change(MembershipChange::Add { id: new, peer_urls, is_learner: as_learner }).await;
        self.slot(place).replacement = Replacement::Comes;
        self.choose_release(place);
        self.revive(place);
        if as_learner {
            self.change(MembershipChange::Promote(new)).await;
            // A learner that has auto-rejoined meanwhile has a new ID, which must be promoted too.
            while let Some(Member { id, .. }) = self.registered_at(place).filter(|member| member.is_learner) {
                sleep(RETRY).await;
                self.change(MembershipChange::Promote(id)).await;
            }
        }
        self.slot(place).replacement = Replacement::None;
    }

    /// Changes the member's peer URL. Does nothing if the member is being replaced.
    pub(crate) async fn move_member(self, place: usize) {
        let (id, peer_urls) = {
            let mut slot = self.slot(place);
            if slot.replacement != Replacement::None {
                return;
            }
            slot.moves += 1;
            (slot.id, vec![format!("http://10.0.{}.{}:2380", slot.moves, place + 1)])
        };
        self.network().register(&peer_urls, place);
        self.change(MembershipChange::Update { id, peer_urls }).await;
        let learners = self.members_at(place).into_values().filter(|member| member.is_learner).count();
        probe!("learner_moved_during_replacement", learners > 1);
        // A process that is still bootstrapping needs a restart to get the new flags.
        if self.member(place).is_none() && self.abort(place) {
            self.start(place);
        }
    }

    /// Removes all members registered on this machine. A rejoin may have added a second one.
    pub(crate) async fn remove_all_at(&self, place: usize) {
        while let Some(Member { id, .. }) = self.registered_at(place) {
            self.change(MembershipChange::Remove(id)).await;
            if self.registered_at(place).is_some() {
                sleep(RETRY).await;
            }
        }
    }

    /// Allows the member to exit because it was removed.
    pub(crate) fn may_leave(&self, place: usize) {
        self.slot(place).replacement = Replacement::Leaves;
    }

    /// Returns the indexes of the machines whose members are being replaced.
    pub(crate) fn replacing(&self) -> Vec<usize> {
        (0..self.size()).filter(|place| self.slot(*place).replacement != Replacement::None).collect()
    }

    /// Tries each member in turn until the change is applied. Each attempt lists the members first, because
    /// an earlier attempt may have succeeded.
    async fn change(&self, change: MembershipChange) {
        let list = Request::MemberList { linearizable: true };
        let asks = [list, Request::Membership(change.clone())];
        // The Cluster service rejects calls to a learner.
        let voter_at = |place| self.handle(place).filter(|member| !member.status().is_learner);
        let twice_each = (0..self.data_members()).flat_map(|place| [place, place]);
        for (place, request) in twice_each.cycle().zip(asks.iter().cycle()) {
            let Some(member) = voter_at(place) else {
                // A voter that restarts without a quorum keeps its client port closed. The operator then
                // starts the new member, which looks up its own membership through the peer port.
                if matches!(change, MembershipChange::Add { .. })
                    && (0..self.data_members()).all(|place| voter_at(place).is_none())
                    && is_made(&change, self.0.agreement.membership().newest())
                {
                    return;
                }
                sleep(RETRY).await;
                continue;
            };
            let looks_for_new = *request == asks[0] && matches!(change, MembershipChange::Add { .. });
            let mut members = self.ask_for_members(place, &member, request.clone()).await;
            if members.is_none() && looks_for_new {
                // If the response to adding a second voter was lost, there is no quorum for a linearizable
                // list until that voter starts. A serializable list is enough, because applied changes are
                // committed.
                let serializable_list = Request::MemberList { linearizable: false };
                members = self.ask_for_members(place, &member, serializable_list).await;
            }
            match members {
                Some(members) if is_made(&change, &members) => return,
                _ => sleep(RETRY).await,
            }
        }
    }

    async fn ask_for_members(
        &self,
        place: usize,
        member: &MemberHandle,
        request: Request,
    ) -> Option<Vec<Member>> {
        let answer = timeout(PATIENCE, member.request(request.clone(), false)).await;
        self.trace().event("operator", format_args!("at place {place}: {request:?}: {answer:?}"), &[]);
        match answer.map(|reply| reply.map(|reply| reply.response)) {
            Ok(Ok(Response::MemberList(members))) => Some(members),
            _ => None,
        }
    }

    /// Cuts the machine's power and wipes its disk.
    fn retire(&self, place: usize) {
        self.kill(place);
        let mut slot = self.slot(place);
        slot.replacement = Replacement::Vacant;
        slot.machine.wipe();
    }

    /// Returns an unused ID and peer URL for the machine's next member.
    fn next_member(&self, place: usize) -> (MemberId, Vec<String>) {
        let mut slot = self.slot(place);
        slot.generation += 1;
        let id = self.0.seed.stream(&format!("member/{place}/{}", slot.generation)).any();
        let id = if slot.id.is_witness() { MemberId(id).to_witness() } else { MemberId(id) };
        (id, vec![format!("http://10.{}.0.{}:2380", slot.generation, place + 1)])
    }
}

fn is_made(change: &MembershipChange, members: &[Member]) -> bool {
    let member = members.iter().find(|member| member.id == change.member());
    match change {
        MembershipChange::Remove(_) => member.is_none(),
        MembershipChange::Promote(_) => member.is_none_or(|member| !member.is_learner),
        MembershipChange::Add { .. } => member.is_some(),
        MembershipChange::Update { peer_urls, .. } => {
            member.is_none_or(|member| member.peer_urls == *peer_urls)
        }
    }
}
