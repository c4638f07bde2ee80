//! The machines of clients, and the network between them and the members.

use super::{ClientCut, Direction, Served};
use crate::clock::simulated_now;
use crate::trace::Trace;
use detcd_engine::probe;
use madsim::net::NetSim;
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::NodeId;
use madsim::time::sleep;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The links between clients and members. Clones share state.
#[derive(Clone)]
pub(crate) struct Links(Arc<Inner>);

struct Inner {
    served: Served,
    trace: Trace,
    clients: Vec<NodeHandle>,
    /// The machine of the event log's readers, which is never partitioned.
    readers: NodeHandle,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The nodes that each member has run on. A client cannot detect that an earlier node is gone until its
    /// link to the member is healed.
    members: BTreeMap<usize, Vec<NodeId>>,
    /// When each cut ends, by client and member: first towards the member, then towards the client.
    cuts: BTreeMap<(usize, usize), [Duration; 2]>,
    /// Set by `heal`. No further cuts are made.
    is_whole: bool,
}

impl Links {
    /// Creates a machine for each client, and configures the network's latency.
    pub(crate) fn new(served: &Served, clients: usize, trace: &Trace) -> Links {
        NetSim::current().update_config(|config| {
            // The range must not be empty.
            config.send_latency = Duration::from_millis(1)..Duration::from_millis(served.delay_ms_max.max(2));
        });
        let machine = |name: String, place: usize| {
            let [high, low] = u16::try_from(place).expect("fewer clients than addresses").to_be_bytes();
            let ip = IpAddr::V4(Ipv4Addr::new(10, 200, high, low));
            Handle::current().create_node().name(name).ip(ip).build()
        };
        let readers = machine("readers".to_owned(), 0);
        let clients = (0..clients).map(|place| machine(format!("client {place}"), place + 1)).collect();
        let (served, trace) = (served.clone(), trace.clone());
        Links(Arc::new(Inner { served, trace, clients, readers, state: Mutex::default() }))
    }

    /// Returns a client's machine.
    pub(crate) fn client(&self, client: usize) -> &NodeHandle {
        &self.0.clients[client]
    }

    /// The machine of the readers of the event log.
    pub(crate) fn readers(&self) -> &NodeHandle {
        &self.0.readers
    }

    /// Reapplies a member's cuts after it has started on a new node.
    pub(crate) fn member_moved(&self, member: usize, node: &NodeHandle) {
        self.lock().members.entry(member).or_default().push(node.id());
        for client in 0..self.0.clients.len() {
            self.apply(client, member);
        }
    }

    /// Applies each planned cut at its time.
    pub(crate) async fn run(self) {
        let start = simulated_now();
        for cut in self.0.served.cuts.clone() {
            sleep((start + Duration::from_millis(cut.at_ms)).saturating_sub(simulated_now())).await;
            if self.lock().is_whole {
                return;
            }
            if cut.client < self.0.clients.len() {
                self.cut(cut);
            }
        }
    }

    /// Ends all cuts.
    pub(crate) fn heal(&self) {
        let cuts = {
            let mut state = self.lock();
            state.is_whole = true;
            std::mem::take(&mut state.cuts)
        };
        for (client, member) in cuts.into_keys() {
            self.apply(client, member);
        }
    }

    fn cut(&self, cut: ClientCut) {
        let ClientCut { client, member, direction, for_ms, .. } = cut;
        self.0.trace.event(
            &format!("client {client}"),
            format_args!("is cut from m{member} ({direction:?}) for {for_ms} ms"),
            &[],
        );
        let until = simulated_now() + Duration::from_millis(for_ms);
        {
            let mut state = self.lock();
            let [there, back] = state.cuts.entry((client, member)).or_default();
            if direction != Direction::Back {
                *there = until.max(*there);
            }
            if direction != Direction::There {
                *back = until.max(*back);
            }
        }
        self.apply(client, member);
        let links = self.clone();
        madsim::task::spawn(async move {
            sleep(Duration::from_millis(for_ms)).await;
            links.apply(client, member);
        });
    }

    /// Cuts or heals the link between a client and a member's nodes.
    fn apply(&self, client: usize, member: usize) {
        let state = self.lock();
        let Some(machines) = state.members.get(&member) else { return };
        let [there, back] = state.cuts.get(&(client, member)).copied().unwrap_or_default();
        let (network, now) = (NetSim::current(), simulated_now());
        let client = self.0.clients[client].id();
        probe!("member_restarted_behind_client_cut", machines.len() > 1 && now < back);
        let links = machines.iter().flat_map(|machine| [(client, *machine, there), (*machine, client, back)]);
        for (from, to, until) in links {
            if now < until {
                network.clog_link(from, to);
            } else {
                network.unclog_link(from, to);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().expect("no panic while it is held")
    }
}
