//! `server_sim::peer::Transport` over the simulated network.

use super::{Address, Network, State};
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

/// The peer transport of one boot.
#[derive(Clone, Debug)]
pub struct SimTransport {
    network: Network,
    place: Address,
    boot: u32,
}

impl SimTransport {
    pub(super) fn new(network: Network, place: Address, boot: u32) -> SimTransport {
        SimTransport { network, place, boot }
    }

    /// Makes a call outside the peer protocol. `respond` receives the index of the machine that the call
    /// reaches.
    pub(crate) async fn call<T, F: Future<Output = T>>(
        &self,
        peer: &Member,
        respond: impl FnOnce(usize) -> F,
    ) -> io::Result<T> {
        let to = self.network.place_of(peer).ok_or(io::ErrorKind::HostUnreachable)?;
        transmit(&self.network, self.place, to, 64).await?;
        let response = respond(to).await;
        transmit(&self.network, to, self.place, 64).await.map(|()| response)
    }

    /// Whether this transport belongs to the machine's running process.
    fn is_current(&self, state: &State) -> bool {
        state.machines[self.place].boot == self.boot && state.machines[self.place].node.is_some()
    }
}

impl Transport for SimTransport {
    fn attach(&self, inbox: PeerInbox) {
        let mut state = self.network.lock();
        if self.is_current(&state) {
            state.machines[self.place].inbox = Some(inbox);
        }
    }

    /// A no-op, because messages are routed by their addressee.
    fn set_members(&self, _: &[Member]) {}

    fn send(&self, message: PeerMessage) {
        let mut state = self.network.lock();
        if self.is_current(&state) {
            state.send(self.place, &message);
        }
    }

    fn send_chunk(&self, to: MemberId, chunk: SnapshotChunk) -> BoxFuture<'static, Option<SnapshotAck>> {
        // Use a separate task, so that the chunk arrives even if its sender stops waiting.
        let carried = madsim::task::spawn(carry_chunk(self.network.clone(), self.place, to, chunk));
        Box::pin(async move { carried.await.ok()? })
    }

    fn fetch(&self, from: &Member, request: FetchRequest) -> Fetched {
        let (network, me, peer) = (self.network.clone(), self.place, self.network.place_of(from));
        let call = async move {
            let peer = peer.ok_or(io::ErrorKind::HostUnreachable)?;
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
            state.machines[self.place].donor = Some(donor);
        }
    }

    fn configured_peers(&self) -> Vec<Member> {
        let state = self.network.lock();
        let others = (0..state.machines.len()).filter(|place| *place != self.place);
        let url = |place| state.urls.iter().find(|(_, at)| **at == place).map(|(url, _)| url.clone());
        others.map(|place| Member::new(MemberId(0), Vec::from_iter(url(place)), false)).collect()
    }

    fn detach(&self) {
        let mut state = self.network.lock();
        if self.is_current(&state) {
            state.machines[self.place].inbox = None;
        }
    }
}

async fn serve(network: &Network, peer: Address, request: FetchRequest) -> io::Result<Fetched> {
    if network.is_older(peer) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let running = network.lock().inbox_at(peer);
    let Some((node, inbox)) = running else {
        let donor = network.lock().machines[peer].donor.as_ref().and_then(Weak::upgrade);
        return Ok(donor.ok_or(io::ErrorKind::ConnectionRefused)?.serve(request));
    };
    // Run on the peer's node, so that the call fails if the peer dies.
    node.spawn(async move { inbox.serve_fetch(request) })
        .await
        .map_err(|_| io::ErrorKind::ConnectionReset.into())
}

/// Transmits one message of a call. As with TCP, a lost message is retransmitted for a while.
async fn transmit(network: &Network, from: Address, to: Address, bytes: usize) -> io::Result<()> {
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
    me: Address,
    addressee: MemberId,
    mut chunk: SnapshotChunk,
) -> Option<SnapshotAck> {
    let to = network.lock().route(me, addressee)?;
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
        let (node, inbox) = state.inbox_at(to).filter(|_| state.machines[to].member == addressee)?;
        let words = format_args!("piece at {} of a snapshot", chunk.offset);
        state.trace.received(state.name(to), state.name(me), &words, &chunk.piece);
        (node, inbox)
    };
    // Run on the receiver's node, so that the task dies with the receiver and not with the sender.
    let ack = node.spawn(async move { inbox.deliver_chunk(chunk).await }).await.ok()?;
    let back = network.lock().piece_takes(to, me, 16)?;
    sleep(back).await;
    Some(ack)
}
