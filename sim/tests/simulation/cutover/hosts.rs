//! Three hosts, each with a member of detcd, one of a model etcd, and the client address that only one of them can have.
//! The clients and the checks of their history are here too.

use super::{Bug, sleep_ms};
use detcd_engine::cutover::{Record, Sighting};
use detcd_engine::gate::{AddressUse, Gate, Phase};
use detcd_engine::ids::{ClusterId, LeaseId};
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    AlarmRequest, LeaseGrantRequest, RangeRequest, Reply, Request, RequestError, Response,
};
use server_sim::callers::Proof;
use server_sim::handle::MemberHandle;
use sim_core::client_transport::Loss;
use sim_core::clock::simulated_now;
use sim_core::cluster::Cluster;
use sim_core::random::Stream;
use sim_core::workload::client::put;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

pub(super) const HOSTS: usize = 3;
pub(super) const ETCD_ID: ClusterId = ClusterId(7);
const TICK_MS: u64 = 10;

/// Where a member of etcd listens for clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Etcd {
    #[default]
    Stopped,
    Public,
    Private,
}

#[derive(Debug, Default)]
pub(super) struct Host {
    pub(super) etcd: Etcd,
    /// Until when each program is down after a crash.
    etcd_down_until: Duration,
    detcd_down_until: Duration,
    pub(super) detcd_has_address: bool,
    /// `member/addresses-released`.
    has_released: bool,
    /// The attempt of the command that asks for the address. The request ends with the member.
    pub(super) requested_by: Option<u32>,
}

impl Host {
    pub(super) fn runs_etcd(&self) -> bool {
        self.etcd != Etcd::Stopped && simulated_now() >= self.etcd_down_until
    }

    pub(super) fn serves_etcd(&self) -> bool {
        self.runs_etcd() && self.etcd == Etcd::Public && !self.detcd_has_address
    }
}

pub(super) struct State {
    random: Stream,
    pub(super) hosts: [Host; HOSTS],
    pub(super) fences: BTreeSet<u64>,
    pub(super) etcd_keys: BTreeSet<String>,
    /// etcd's members run from other directories, which are fenced.
    pub(super) stale: Option<Sighting>,
    /// A record may have arrived at detcd, and has not been deleted since.
    pub(super) has_record: bool,
    acknowledged: BTreeSet<String>,
    has_clients: bool,
    pub(super) is_healed: bool,
}

impl State {
    pub(super) fn etcd_has_quorum(&self) -> bool {
        self.hosts.iter().filter(|host| host.runs_etcd()).count() > HOSTS / 2
    }

    pub(super) fn sighting(&self) -> Sighting {
        self.stale.unwrap_or(Sighting { cluster: ETCD_ID, revision: self.etcd_keys.len() as i64 })
    }

    fn etcd_is_writable(&self) -> bool {
        self.etcd_has_quorum()
            && self.fences.is_empty()
            && self.stale.is_none()
            && self.hosts.iter().any(Host::serves_etcd)
    }
}

#[derive(Clone)]
pub(super) struct World {
    pub(super) cluster: Cluster,
    pub(super) bug: Option<Bug>,
    state: Arc<Mutex<State>>,
}

impl World {
    pub(super) fn start(cluster: Cluster, random: Stream, bug: Option<Bug>) -> World {
        let (hosts, fences, etcd_keys, stale, has_record, acknowledged, has_clients, is_healed) =
            Default::default();
        let state = State {
            random,
            hosts,
            fences,
            etcd_keys,
            stale,
            has_record,
            acknowledged,
            has_clients,
            is_healed,
        };
        (0..HOSTS).for_each(|host| cluster.start(host));
        World { cluster, bug, state: Arc::new(Mutex::new(state)) }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    pub(super) fn draw(&self, end: u64) -> u64 {
        self.state().random.within(0..end)
    }

    /// True once in so many calls, until the faults end.
    pub(super) fn goes_wrong(&self, one_in: u64) -> bool {
        let is_healed = self.state().is_healed;
        !is_healed && self.draw(one_in) == 0
    }

    /// A job that disarms etcd's alarms now and then, until the faults end.
    pub(super) async fn keep_disarming(self) {
        while !self.state().is_healed {
            if self.state().etcd_has_quorum() {
                self.state().fences.clear();
            }
            sleep_ms(self.draw(3000)).await;
        }
    }

    /// Call it once detcd is a shadow.
    pub(super) fn start_clients(&self) {
        self.state().has_clients = true;
        for host in &mut self.state().hosts {
            (host.etcd, host.has_released) = (Etcd::Public, true);
        }
        let world = self.clone();
        madsim::task::spawn(async move {
            for tick in 0..u64::MAX {
                world.check_one_writable();
                (0..HOSTS).for_each(|host| world.follow_gate(host));
                if tick % 10 == 0 && world.state().has_clients {
                    madsim::task::spawn(world.clone().write(format!("written/{tick}")));
                }
                sleep_ms(TICK_MS).await;
            }
        });
    }

    pub(super) fn gate_at(&self, host: usize) -> Option<Gate> {
        self.cluster.handle(host)?.take_over().gate()
    }

    /// What `TakenAddresses` of `detcd-embed` does, and a service manager that restarts the member.
    fn follow_gate(&self, index: usize) {
        let mut state = self.state();
        let is_healed = state.is_healed;
        let host = &mut state.hosts[index];
        if simulated_now() < host.detcd_down_until {
            return;
        }
        let (can_bind, needs_address) = (!host.serves_etcd(), self.bug != Some(Bug::StartsWithoutAddresses));
        let Some(gate) = self.gate_at(index) else {
            host.detcd_has_address = !host.has_released && can_bind;
            // The operator starts a member that was down during an abort without the flag.
            host.has_released |= is_healed && !can_bind;
            if host.has_released || can_bind || !needs_address {
                self.cluster.release(index);
                self.cluster.start(index);
            }
            return;
        };
        let led = self.cluster.leader().and_then(|(leader, _)| self.gate_at(leader));
        let is_catching_up = host.has_released && led.is_none_or(|led| led.attempt > gate.attempt);
        if is_catching_up || gate.address_use(host.requested_by == Some(gate.attempt)) == AddressUse::Release
        {
            (host.detcd_has_address, host.has_released) = (false, true);
        } else if can_bind {
            (host.detcd_has_address, host.has_released) = (true, false);
        } else if gate.address_use(false) != AddressUse::Release && needs_address {
            drop(state);
            self.crash_detcd(index, 1000);
        }
    }

    pub(super) fn crash_detcd(&self, index: usize, outage_ms: u64) {
        let host = &mut self.state().hosts[index];
        host.detcd_down_until = simulated_now() + Duration::from_millis(outage_ms);
        (host.detcd_has_address, host.requested_by) = (false, None);
        self.cluster.hold(index);
    }

    pub(super) fn crash_etcd(&self, index: usize, outage_ms: u64) {
        self.state().hosts[index].etcd_down_until = simulated_now() + Duration::from_millis(outage_ms);
    }

    /// etcd exits if its address is taken.
    pub(super) fn start_etcd(&self, index: usize, etcd: Etcd) {
        let host = &mut self.state().hosts[index];
        host.etcd = if etcd == Etcd::Public && host.detcd_has_address { Etcd::Stopped } else { etcd };
    }

    /// The operator starts etcd on its private addresses, for the way back.
    pub(super) fn follow_if(&self, follows: bool) {
        (0..HOSTS).filter(|_| follows).for_each(|host| self.start_etcd(host, Etcd::Private));
    }

    /// Returns when all faults have ended, and all delayed requests have arrived. The operator stops a stale etcd, and starts
    /// the members that no record lets the command start.
    pub(super) async fn heal(&self) {
        sleep_ms(10_000).await;
        self.state().is_healed = true;
        sleep_ms(5000).await;
        if self.state().stale.take().is_some() {
            (0..HOSTS).for_each(|host| self.start_etcd(host, Etcd::Stopped));
        }
        if self.read_gate().await.phase == Phase::Shadow && self.stored_record().await.is_none() {
            (0..HOSTS).for_each(|host| self.start_etcd(host, Etcd::Public));
        }
    }

    pub(super) async fn stored_record(&self) -> Option<Record> {
        self.record_leases().await.pop().and_then(Record::of_lease)
    }

    pub(super) async fn record_leases(&self) -> Vec<LeaseId> {
        match self
            .ask(|member| member.for_migration(), Request::LeaseLeases)
            .await
            .map(|reply| reply.response)
        {
            Ok(Response::LeaseLeases(ids)) => {
                ids.into_iter().filter(|id| Record::of_lease(*id).is_some()).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    /// Replaces the `listed` records, as a run with this gate does. Returns false if the phase has changed.
    pub(super) async fn store_record(
        &self,
        listed: Vec<LeaseId>,
        record: Option<Record>,
        gate: Gate,
    ) -> bool {
        let as_writer: fn(MemberHandle) -> MemberHandle =
            if gate.is_open() { |member| member.for_migration() } else { |member| member.for_replay() };
        for id in listed {
            if self.ask(as_writer, Request::LeaseRevoke(id)).await.err() == Some(Gate::REJECTION) {
                return false;
            }
        }
        let Some(record) = record else {
            let has_record = self.stored_record().await.is_some();
            self.state().has_record = has_record;
            return true;
        };
        let grant = LeaseGrantRequest { id: record.lease(gate), ttl_secs: Record::TTL_SECS };
        self.state().has_record = true;
        let granted = self.ask(as_writer, Request::LeaseGrant(grant)).await;
        self.state().has_record = true;
        granted.err() != Some(Gate::REJECTION)
    }

    pub(super) fn stop_clients_and_disarm(&self) {
        let mut state = self.state();
        (state.has_clients, state.is_healed) = (false, false);
        state.fences.clear();
    }

    /// detcd gets the write even while it has no address, as from a client of its private one.
    async fn write(self, key: String) {
        let host = self.draw(HOSTS as u64) as usize;
        if self.state().hosts[host].serves_etcd() && self.draw(4) > 0 {
            let mut state = self.state();
            if state.etcd_is_writable() {
                let lost = state.acknowledged.difference(&state.etcd_keys).next();
                assert_eq!(lost, None, "etcd serves without an acknowledged write");
                state.etcd_keys.insert(key.clone());
                state.acknowledged.insert(key);
            }
        } else if let Some(member) = self.cluster.handle(host) {
            let request = Request::Put(put(&key.clone().into(), "".into()));
            if member.on_behalf_of(Proof::None).request(request, true).await.is_ok() {
                self.state().acknowledged.insert(key);
            }
        }
    }

    fn check_one_writable(&self) {
        let open = (0..HOSTS).filter(|host| self.gate_at(*host).is_some_and(Gate::is_open)).count();
        // A member that has restarted may not have applied the end of the phase yet, and then has no quorum for it.
        let is_led_open =
            self.cluster.leader().and_then(|(host, _)| self.gate_at(host)).is_some_and(Gate::is_open);
        assert!(
            !(open > HOSTS / 2 && is_led_open && self.state().etcd_is_writable()),
            "both clusters are writable"
        );
    }

    pub(super) async fn check_detcd_has_all_writes(&self, is_serving: bool) {
        if is_serving {
            let acknowledged = self.state().acknowledged.clone();
            let stored = self.detcd_keys().await;
            assert_eq!(
                acknowledged.difference(&stored).next(),
                None,
                "detcd serves without an acknowledged write"
            );
        }
    }

    pub(super) async fn check_writes_resume(&self) {
        let before = self.state().acknowledged.len();
        sleep_ms(3000).await;
        assert!(self.state().acknowledged.len() > before, "the clients stay paused");
        self.check_detcd_has_all_writes(self.read_gate().await.is_open()).await;
    }

    /// Repeats a request until some member of detcd gives a definite response.
    pub(super) async fn ask(
        &self,
        as_caller: fn(MemberHandle) -> MemberHandle,
        request: Request,
    ) -> Result<Reply, RequestError> {
        loop {
            if let Some(member) = self.cluster.handle(self.draw(HOSTS as u64) as usize) {
                match as_caller(member.on_behalf_of(Proof::None)).request(request.clone(), true).await {
                    Err(error) if error != Gate::REJECTION && Loss::of(error) != Loss::Refused(error) => {}
                    reply => return reply,
                }
            }
            sleep_ms(50).await;
        }
    }

    /// Returns whether the shadow has taken the write.
    pub(super) async fn replay(&self, request: Request) -> bool {
        self.ask(|member| member.for_replay(), request).await.is_ok()
    }

    /// Returns the resulting gate.
    pub(super) async fn set_gate(&self, wanted: Gate) -> Gate {
        let request = Request::Alarm(AlarmRequest::Activate(wanted.to_alarm()));
        match self.ask(|member| member.for_migration(), request).await.map(|reply| reply.response) {
            Ok(Response::Alarm(alarms)) => Gate::of_alarm(alarms[0]).expect("the response has the gate"),
            other => panic!("{other:?}"),
        }
    }

    /// No gate is followed by attempt 0.
    pub(super) async fn read_gate(&self) -> Gate {
        self.set_gate(Gate::default()).await
    }

    async fn keys_in(&self, range: KeyRange) -> BTreeSet<String> {
        match self
            .ask(|member| member, Request::Range(RangeRequest::of(range)))
            .await
            .map(|reply| reply.response)
        {
            Ok(Response::Range(range)) => {
                range.kvs.iter().map(|kv| String::from_utf8_lossy(kv.key()).into()).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    pub(super) async fn detcd_keys(&self) -> BTreeSet<String> {
        self.keys_in(KeyRange::parse("written/".into(), "written0".into())).await
    }

    pub(super) async fn has_key(&self, key: &'static str) -> bool {
        !self.keys_in(KeyRange::One(key.into())).await.is_empty()
    }
}
