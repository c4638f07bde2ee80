//! An operator replaces a member's machine: the member is removed, its process may go on for a while, and a new member with
//! an empty disk is added in its place, as a voter or as a learner that is promoted. Whoever is asked may fail meanwhile, and
//! an answer that got lost leaves it open whether the change was made: so each is asked for until the answer settles it.
//!
//! Several replacements may go on at once, also while the same machine rejoins by itself.

use super::Cluster;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use detcd_engine::request::{MembershipChange, Request, Response};
use madsim::time::{sleep, timeout};
use server_sim::handle::MemberHandle;
use std::time::Duration;

/// How long the operator waits for an answer.
const PATIENCE: Duration = Duration::from_secs(3);
/// Between two attempts.
const RETRY: Duration = Duration::from_millis(200);

/// What becomes of a place whose member is replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Replacement {
    /// Nothing.
    #[default]
    None,
    /// The member is being removed, and may end by itself.
    Leaves,
    /// Nobody is there.
    Vacant,
    /// A new member is there, and may have to be promoted.
    Comes,
}

impl Cluster {
    /// Replaces the member at this place, unless that is being done.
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
            // A learner that has rejoined meanwhile is a learner again, under another ID.
            while let Some(Member { id, .. }) = self.registered_at(place).filter(|member| member.is_learner) {
                sleep(RETRY).await;
                self.change(MembershipChange::Promote(id)).await;
            }
        }
        self.slot(place).replacement = Replacement::None;
    }

    /// Says that the member at this place is reached at another URL, unless it is being replaced. Where it is by then,
    /// there is nobody to be reached.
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
        // A process that is still looking for its place needs the new flags.
        if self.member(place).is_none() && self.abort(place) {
            self.start(place);
        }
    }

    /// A rejoin may have registered a second member there.
    async fn remove_all_at(&self, place: usize) {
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

    /// The places whose members are being replaced.
    pub(crate) fn replacing(&self) -> Vec<usize> {
        (0..self.size()).filter(|place| self.slot(*place).replacement != Replacement::None).collect()
    }

    /// Asks one member after another until the change is made. What is refused may have been
    /// done by the attempt before, so the members are looked at first.
    async fn change(&self, change: MembershipChange) {
        let list = Request::MemberList { linearizable: true };
        let asks = [list, Request::Membership(change.clone())];
        // The Cluster service rejects calls to a learner.
        let voter_at = |place| self.handle(place).filter(|member| !member.status().is_learner);
        let twice_each = (0..self.data_members()).flat_map(|place| [place, place]);
        for (place, request) in twice_each.cycle().zip(asks.iter().cycle()) {
            let Some(member) = voter_at(place) else {
                // A voter that restarts without a quorum keeps its client port closed. The operator then starts the new member,
                // which finds itself through the peer port.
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
                // A second voter whose addition was never answered is half of the quorum, and is started by nobody who waits
                // for a quorum to list it. What a member has applied was committed.
                let as_it_knows = Request::MemberList { linearizable: false };
                members = self.ask_for_members(place, &member, as_it_knows).await;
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

    /// The machine loses power, if its process still runs, and its disk is gone.
    fn retire(&self, place: usize) {
        self.kill(place);
        let mut slot = self.slot(place);
        slot.replacement = Replacement::Vacant;
        slot.machine.wipe();
    }

    /// Who comes next to a place: an id that nobody had, and a URL of its own.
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
