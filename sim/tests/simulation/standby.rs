//! The leases of a cluster on standby: held while only a migration uses them, and expiring normally once an application has.
//!
//! `STANDBY_SEEDS=FIRST..END` selects the seeds.
#![allow(clippy::unwrap_used, reason = "a test")]

use crate::archive::{seeds, sleep_ms};
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    AuthChange, AuthRequest, LeaseGrantRequest, LeaseId, LeaseTimeToLiveRequest, PutLease, PutRequest,
    RangeRequest, Reply, Request, RequestError, Response, Txn, TxnOp,
};
use detcd_engine::simulation::require_probe;
use detcd_engine::watch::{WatchCreate, WatchInput};
use server_sim::callers::Proof;
use server_sim::handle::MemberHandle;
use sim_core::case::Case;
use sim_core::client_transport::Loss;
use sim_core::clock::simulated_now;
use sim_core::cluster::Cluster;
use sim_core::random::{Seed, Stream};
use sim_core::runner::{Simulator, on_new_thread};
use sim_core::trace::Trace;
use sim_core::workload::client::put;
use std::time::Duration;

const TTL_SECS: i64 = 5;
/// After a release: the TTL, an announcement, and the expiry's way through the log.
const EXPIRY_MS: i64 = TTL_SECS * 1000 + 2500;

fn key(id: i64) -> Bytes {
    format!("key{id}").into()
}

fn read(id: i64) -> RangeRequest {
    RangeRequest::of(KeyRange::One(key(id)))
}

async fn ask(member: impl Fn() -> Option<MemberHandle>, request: Request) -> Result<Reply, RequestError> {
    loop {
        if let Some(member) = member() {
            match member.request(request.clone(), true).await {
                Err(error) if Loss::of(error) != Loss::Refused(error) => {}
                reply => return reply,
            }
        }
        sleep_ms(100).await;
    }
}

fn anonymous(cluster: &Cluster, place: usize) -> Option<MemberHandle> {
    Some(cluster.handle(place)?.on_behalf_of(Proof::None))
}

struct Scenario {
    cluster: Cluster,
    random: Stream,
}

impl Scenario {
    async fn migrate(&self, request: Request) -> Result<Reply, RequestError> {
        let leader = || self.cluster.handle(self.cluster.leader()?.0);
        let has_auth = leader().is_some_and(|leader| leader.status().auth_enabled);
        // Without auth it is anonymous, as an application is.
        let member = || if has_auth { leader() } else { anonymous(&self.cluster, self.cluster.leader()?.0) };
        ask(|| member().map(|member| member.for_migration()), request).await
    }

    async fn apply(&mut self, request: Request) -> Result<Reply, RequestError> {
        let place = self.random.index(self.cluster.size());
        ask(|| anonymous(&self.cluster, place), request).await
    }

    async fn exists(&self, id: i64) -> bool {
        let reply = self.migrate(Request::Range(read(id))).await.unwrap();
        matches!(reply.response, Response::Range(range) if range.count == 1)
    }

    /// Restarts a member, or cuts or stalls its links.
    async fn disturb(&mut self) {
        let cluster = &self.cluster;
        let (victim, until) = (self.random.index(cluster.size()), simulated_now() + Duration::from_secs(4));
        match self.random.index(3) {
            0 => {
                cluster.hold(victim);
                sleep_ms(3000).await;
                cluster.release(victim);
                cluster.start(victim);
            }
            fault => {
                for (from, to) in (0..cluster.size())
                    .flat_map(|other| [(victim, other), (other, victim)])
                    .filter(|(from, to)| from != to)
                {
                    match fault {
                        1 => cluster.network().cut(cluster.id(from), cluster.id(to), until),
                        _ => cluster.network().clog(cluster.id(from), cluster.id(to), until),
                    }
                }
            }
        }
        sleep_ms(9000).await;
    }

    /// None of this counts as an application's use of a lease.
    async fn stays_on_standby(&mut self) {
        let auth = |change| Request::Auth(AuthRequest::Change(change));
        let grant_root = AuthChange::UserGrantRole { user: "root".to_owned(), role: "root".to_owned() };
        for change in
            [AuthChange::UserAdd { name: "root".to_owned(), password: None }, grant_root, AuthChange::Enable]
        {
            self.migrate(auth(change)).await.unwrap();
        }
        sleep_ms(500).await;
        for request in
            [Request::Range(read(1)), Request::Put(put(&key(9), key(9))), Request::LeaseKeepAlive(LeaseId(1))]
        {
            assert_eq!(self.apply(request).await.err(), Some(RequestError::UserEmpty));
        }
        self.migrate(auth(AuthChange::Disable)).await.unwrap();
        sleep_ms(500).await;
        for _ in 0..3 {
            self.apply(Request::Range(read(9))).await.unwrap();
            for request in [
                Request::LeaseLeases,
                Request::LeaseKeepAlive(LeaseId(1)),
                Request::Put(put(&key(9), key(9))),
            ] {
                self.migrate(request).await.unwrap();
            }
            self.disturb().await;
            assert!(
                self.exists(1).await && self.exists(2).await && self.exists(3).await,
                "a held lease expired"
            );
        }
    }

    async fn releases_one_lease(&mut self) {
        let txn = Txn { compares: Vec::new(), success: vec![TxnOp::Range(read(1))], failure: Vec::new() };
        let request = match self.random.index(6) {
            0 => Request::Range(read(1)),
            1 => Request::Range(RangeRequest {
                serializable: true,
                ..RangeRequest::of(KeyRange::parse(key(0), key(2)))
            }),
            2 => Request::Txn(txn),
            3 => Request::LeaseKeepAlive(LeaseId(1)),
            4 => Request::LeaseTimeToLive(LeaseTimeToLiveRequest { id: LeaseId(1), keys: false }),
            _ => {
                let watch = anonymous(&self.cluster, self.random.index(self.cluster.size()))
                    .unwrap()
                    .open_watch(false);
                watch.send(WatchInput::Create(WatchCreate::of(KeyRange::One(key(1)))));
                Request::Range(read(9))
            }
        };
        self.apply(request.clone()).await.unwrap();
        sleep_ms(EXPIRY_MS).await;
        assert!(!self.exists(1).await, "the lease is still held after {request:?}");
        assert!(self.exists(2).await, "another lease expired after {request:?}");
    }

    /// One member misses the end of the standby, and restarts with its marker.
    async fn ends_with_a_write(&mut self) {
        let (leader, _) = self.cluster.leader().unwrap();
        let (absent, present) = ((leader + 1) % 3, (leader + 2) % 3);
        self.cluster.hold(absent);
        let grant = Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(4), ttl_secs: TTL_SECS });
        ask(|| anonymous(&self.cluster, present), grant).await.unwrap();
        self.attach(4).await;
        sleep_ms(TTL_SECS * 1000 - 1000).await;
        assert!(self.exists(2).await && self.exists(3).await, "a holder had no TTL in which to renew");
        for place in [leader, present] {
            assert_eq!(self.cluster.handle(place).unwrap().standby(), Some(false));
        }
        sleep_ms(EXPIRY_MS - TTL_SECS * 1000 + 1000).await;
        assert!(!self.exists(2).await && !self.exists(4).await, "a lease is held after a write");
        self.cluster.release(absent);
        self.cluster.start(absent);
        sleep_ms(4000).await;
        assert_eq!(self.cluster.handle(absent).unwrap().standby(), Some(false));
    }

    async fn attach(&self, id: i64) {
        let request = PutRequest { lease: PutLease::Set(LeaseId(id)), ..put(&key(id), key(id)) };
        self.migrate(Request::Put(request)).await.unwrap();
    }
}

#[test]
fn leases_are_held_until_first_authorized_use() {
    for seed in seeds("STANDBY_SEEDS", 0..30) {
        let result = on_new_thread(seed, || {
            let simulator = Simulator::new(seed, Duration::from_secs(600));
            let result = simulator.run(async move {
                let cluster = Cluster::new(&Case::standard(seed, 0).swarm, &Trace::default());
                cluster.start_on_standby();
                madsim::task::spawn(cluster.network().clone().deliver_all());
                (0..cluster.size()).for_each(|place| cluster.start(place));
                let mut scenario = Scenario { cluster, random: Seed(seed).stream("standby") };
                for id in 1..=3 {
                    let grant = LeaseGrantRequest { id: LeaseId(id), ttl_secs: TTL_SECS };
                    scenario.migrate(Request::LeaseGrant(grant)).await.unwrap();
                    scenario.attach(id).await;
                }
                scenario.stays_on_standby().await;
                scenario.releases_one_lease().await;
                scenario.ends_with_a_write().await;
                drop([require_probe("standby_lease_held"), require_probe("standby_lease_released")]);
                scenario.cluster.clear();
                Ok(())
            });
            simulator.clear(|| {});
            result
        });
        assert_eq!(
            result,
            Ok(()),
            "replay: STANDBY_SEEDS={seed}..{} cargo test --test simulation standby",
            seed + 1
        );
    }
}
