//! Runs a member's gRPC services from readiness until its last call ends. Mirrors
//! `server/embed/src/serve.rs`, which is not simulated.

use super::Cluster;
use crate::served::{Links, serve};
use detcd_engine::ids::ClusterId;
use madsim::runtime::{Handle, NodeHandle};
use madsim::time::sleep;
use server_sim::grpc::{ServiceConfig, service};
use server_sim::handle::MemberHandle;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const PORT: u16 = 2379;
/// The maximum number of operations in a transaction (etcd's default).
const TXN_OPS_MAX: usize = 128;
/// All calls must end within this many polls after their member has stopped. The limit counts polls instead
/// of time, because a paused machine cannot respond.
const DRAIN_CHECKS_MAX: usize = 20;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Cluster {
    /// Returns the links to clients; `None` if members do not serve gRPC.
    pub(crate) fn links(&self) -> Option<&Links> {
        self.0.links.as_ref()
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> ClusterId {
        self.0.initial.id
    }

    /// Returns a member's client address; `None` while it is not serving.
    pub fn address(&self, place: usize) -> Option<SocketAddr> {
        let slot = self.slot(place);
        let serving = slot.up.as_ref()?.serving.as_ref()?;
        (!slot.is_secluded).then_some(serving.address)
    }

    /// Creates a node for a boot. Each gets its own address, because madsim never frees one.
    pub(super) fn machine_for(&self, place: usize, name: &str, boot: u32) -> Arc<NodeHandle> {
        let runtime = Handle::current();
        let builder = runtime.create_node().name(format!("{name}.{boot}"));
        let Some(links) = &self.0.links else { return Arc::new(builder.build()) };
        let node = builder.ip(ip(place, boot)).build();
        links.member_moved(place, &node);
        Arc::new(node)
    }

    /// Starts serving clients once the member is ready.
    pub(super) async fn serve(self, place: usize, boot: u32, handle: MemberHandle) {
        if !handle.reaches(|status| status.is_ready).await {
            return;
        }
        let config = ServiceConfig { txn_ops_max: TXN_OPS_MAX, learner_serves_reads: false };
        let service = service(handle, config);
        let address = SocketAddr::new(ip(place, boot), PORT);
        let serving = serve(service, address).await.expect("the address is used once");
        self.update_up(place, boot, |up| up.serving = Some(serving));
    }

    /// Waits for the services to fail the remaining calls of a stopped member.
    pub(super) async fn drained(&self, place: usize) {
        let unanswered = {
            let slot = self.slot(place);
            slot.up.as_ref().and_then(|up| Some(Arc::clone(&up.serving.as_ref()?.unanswered)))
        };
        let Some(unanswered) = unanswered else { return };
        for _ in 0..DRAIN_CHECKS_MAX {
            if unanswered.load(Ordering::Relaxed) == 0 {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
        panic!(
            "invariant violated: calls end once their member has stopped, but {} calls to member {place} did not",
            unanswered.load(Ordering::Relaxed)
        );
    }
}

fn ip(place: usize, boot: u32) -> IpAddr {
    let place = u8::try_from(place).expect("fewer members than addresses");
    let [high, low] = u16::try_from(boot).expect("fewer boots than addresses").to_be_bytes();
    IpAddr::V4(Ipv4Addr::new(10, place + 1, high, low))
}
