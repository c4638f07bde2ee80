//! `server_sim::peer::Transport` over the simulated network.

use super::{Network, State};
use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use detcd_engine::peer_message::PeerMessage;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use madsim::time::sleep;
use server_sim::clock::BoxFuture;
use server_sim::peer::pb::{FetchRequest, SnapshotAck, SnapshotChunk};
use server_sim::peer::{Donor, Fetched, PeerInbox, Transport};
use std::io;
use std::sync::Weak;
use std::time::Duration;

const RETRANSMISSIONS_MAX: u32 = 20;
const RETRANSMISSION_DELAY: Duration = Duration::from_millis(100);

/// The transport of one boot to the other members.
#[derive(Clone, Debug)]
pub struct SimTransport {
    network: Network,
    member: MemberId,
    boot: u32,
}

impl SimTransport {
    pub(super) fn new(network: Network, member: MemberId, boot: u32) -> SimTransport {
        SimTransport { network, member, boot }
    }

    /// Whether this boot is the one that is up.
    fn is_current(&self, state: &State) -> bool {
        state.members[&self.member].boot == self.boot && state.members[&self.member].node.is_some()
    }
}

impl Transport for SimTransport {
    fn attach(&self, inbox: PeerInbox) {
        let mut state = self.network.lock();
        if self.is_current(&state) {
            state.members.get_mut(&self.member).expect("a member of the cluster").inbox = Some(inbox);
        }
    }

    /// Whom a message is for says where it goes.
    fn set_members(&self, _: &[Member]) {}

    fn send(&self, message: PeerMessage) {
        let mut state = self.network.lock();
        if self.is_current(&state) {
            state.send(&message);
        }
    }

    fn send_chunk(&self, to: MemberId, chunk: SnapshotChunk) -> BoxFuture<'static, Option<SnapshotAck>> {
        // A task of its own: a piece whose sender has given up waiting still arrives.
        let carried = madsim::task::spawn(carry_chunk(self.network.clone(), self.member, to, chunk));
        Box::pin(async move { carried.await.ok()? })
    }

    fn fetch(&self, from: &Member, request: FetchRequest) -> Fetched {
        let (network, me, state) = (self.network.clone(), self.member, self.network.lock());
        let peer = if state.members.contains_key(&from.id) { from.id } else { state.applicant };
        let call = async move {
            transmit(&network, me, peer, 64).await?;
            let responses = serve(&network, peer, request).await?;
            io::Result::Ok(responses.and_then(move |response| {
                let network = network.clone();
                async move { transmit(&network, peer, me, 64 + response.piece.len()).await.map(|()| response) }
            }))
        };
        stream::once(call).try_flatten().boxed()
    }

    fn offer(&self, donor: Weak<dyn Donor>) {
        let mut state = self.network.lock();
        if self.is_current(&state) {
            state.members.get_mut(&self.member).expect("a member of the cluster").donor = Some(donor);
        }
    }

    fn configured_peers(&self) -> Vec<Member> {
        let others =
            self.network.lock().members.keys().copied().filter(|id| *id != self.member).collect::<Vec<_>>();
        others.into_iter().map(|id| Member::new(id, Vec::new(), false)).collect()
    }

    fn detach(&self) {
        let mut state = self.network.lock();
        if self.is_current(&state) {
            state.members.get_mut(&self.member).expect("a member of the cluster").inbox = None;
        }
    }
}

async fn serve(network: &Network, peer: MemberId, request: FetchRequest) -> io::Result<Fetched> {
    let Some((node, inbox)) = network.inbox(peer) else {
        let donor = network.lock().members.get(&peer).and_then(|starting| starting.donor.as_ref()?.upgrade());
        return Ok(donor.ok_or(io::ErrorKind::ConnectionRefused)?.serve(request));
    };
    // On the peer's node, so that the call ends with the peer.
    node.spawn(async move { inbox.serve_fetch(request) })
        .await
        .map_err(|_| io::ErrorKind::ConnectionReset.into())
}

/// One message of a call. As with TCP, a lost one is retransmitted for a while.
async fn transmit(network: &Network, from: MemberId, to: MemberId, bytes: usize) -> io::Result<()> {
    for _ in 0..RETRANSMISSIONS_MAX {
        let takes = {
            let mut state = network.lock();
            state.links.contains_key(&(from, to)).then(|| state.piece_takes(from, to, bytes)).flatten()
        };
        sleep(takes.unwrap_or(RETRANSMISSION_DELAY)).await;
        if takes.is_some() {
            return Ok(());
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

async fn carry_chunk(
    network: Network,
    me: MemberId,
    to: MemberId,
    mut chunk: SnapshotChunk,
) -> Option<SnapshotAck> {
    let there = {
        let mut state = network.lock();
        let words = format_args!("piece at {} of a snapshot", chunk.offset);
        state.trace.sent(state.name(me), state.name(to), &words, &chunk.piece);
        let bytes = chunk.announcement.len() + chunk.piece.len();
        let there = state.piece_takes(me, to, bytes)?;
        chunk.piece = state.piece_arrives(me, to, chunk.piece);
        there
    };
    sleep(there).await;
    let (node, inbox) = {
        let state = network.lock();
        if state.misses_imposter(to, &chunk.announcement) {
            return None;
        }
        let other = state.members.get(&to)?;
        let (node, inbox) = (other.node.clone()?, other.inbox.clone()?);
        let words = format_args!("piece at {} of a snapshot", chunk.offset);
        state.trace.received(&other.name, state.name(me), &words, &chunk.piece);
        (node, inbox)
    };
    // On the receiver's node: it does not end with the sender, but with the receiver.
    let ack = node.spawn(async move { inbox.deliver_chunk(chunk).await }).await.ok()?;
    let back = network.lock().piece_takes(to, me, 16)?;
    sleep(back).await;
    Some(ack)
}
