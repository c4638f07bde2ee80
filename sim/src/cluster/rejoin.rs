//! A member loses its disk and starts with `--auto-rejoin`. No operator changes the membership.

use super::Cluster;
use super::replace::Replacement;
use crate::check::Promise;
use crate::clock::{SimClock, simulated_now};
use crate::network::SimTransport;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use detcd_engine::request::{Request, Response};
use madsim::time::{sleep, timeout};
use server_sim::member::Applicant;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the others get to show that they can do without the member.
const TRIAL: Duration = Duration::from_secs(6);

/// The state of a machine with an empty disk.
#[derive(Debug)]
pub(super) struct Application {
    peer_urls: Vec<String>,
    placement: Option<(MemberId, Vec<Member>)>,
}

impl Cluster {
    /// Wipes the member, unless the cluster cannot spare it. With `again_after`, the new disk is lost too.
    pub(crate) async fn wipe_and_rejoin(self, place: usize, again_after: Option<Duration>) {
        if !self.replacing().is_empty() {
            return;
        }
        self.slot(place).replacement = Replacement::Comes;
        self.rejoin(place).await;
        if let Some(delay) = again_after {
            sleep(delay).await;
            self.rejoin(place).await;
        }
        let is_complete = |members: Vec<Member>| {
            members.len() == self.size() && members.iter().all(|member| !member.is_learner)
        };
        while !self.confirmed_members().await.is_some_and(is_complete) {
            sleep(POLL_INTERVAL).await;
        }
        self.slot(place).replacement = Replacement::None;
    }

    async fn rejoin(&self, place: usize) {
        let (old, deadline) = (self.id(place), simulated_now() + TRIAL);
        self.slot(place).replacement = Replacement::Vacant;
        self.kill(place);
        let mut members = None;
        while members.is_none() && simulated_now() < deadline {
            sleep(POLL_INTERVAL).await;
            members = self.confirmed_members().await;
        }
        // A founder that the cluster has never heard of cannot be told from one that starts late.
        let is_known =
            |member: &Member| member.id == old && (member.incarnation.is_some() || member.is_learner);
        let lost = members.into_iter().flatten().find(is_known);
        self.slot(place).replacement = Replacement::Comes;
        let Some(Member { peer_urls, .. }) = lost else { return self.start(place) };
        self.trace().event("nemesis", format_args!("member {place} has lost its disk, and rejoins"), &[]);
        self.machine(place).wipe();
        self.slot(place).application = Some(Application { peer_urls, placement: None });
        self.start(place);
        let (new, members) = loop {
            sleep(POLL_INTERVAL).await;
            let placed = self.slot(place).application.take_if(|application| application.placement.is_some());
            if let Some(placement) = placed.and_then(|application| application.placement) {
                break placement;
            }
        };
        let is_new = new != old && members.iter().all(|member| member.id != old);
        assert!(
            is_new,
            "{}",
            Promise::Imposters.broken(format!("{old} rejoined as {new} among {members:?}"))
        );
        self.abort(place);
        self.slot(place).generation += 1;
        self.join(place, new, members);
    }

    /// The members, from a leader that has a quorum and has applied its whole log.
    async fn confirmed_members(&self) -> Option<Vec<Member>> {
        let leader = self.handle(self.leader()?.0)?;
        let last_index = leader.status().last_index;
        let reply = timeout(TRIAL / 3, leader.request(Request::MemberList { linearizable: true }, true))
            .await
            .ok()?
            .ok()?;
        sleep(POLL_INTERVAL).await;
        let Response::MemberList(members) = reply.response else { return None };
        (leader.status().applied >= last_index).then_some(members)
    }

    /// The process of a machine that has an `Application`.
    pub(super) async fn apply(self, place: usize, transport: SimTransport, clock: SimClock) {
        let Some(peer_urls) =
            self.slot(place).application.as_ref().map(|application| application.peer_urls.clone())
        else {
            return;
        };
        let others = (0..self.size()).filter(|other| *other != place);
        let peers: Vec<Member> = others.map(|other| Member::new(self.id(other), Vec::new(), false)).collect();
        let applicant = Applicant {
            peer_urls,
            nonce: self.boots(place).into(),
            request_timeout_ms: self.0.knobs[place].request_timeout_ms,
        };
        self.network().set_applicant(self.id(place));
        let (cluster, id) = applicant.apply(&peers, &transport, &clock).await;
        if let Some(application) = &mut self.slot(place).application {
            application.placement = Some((id, cluster.members.into_values().collect()));
        }
    }
}
