//! Runs an engine with an in-memory disk, for tests, fuzzers and benchmarks. The server does not use it.
//!
//! It queues WAL writes and checkpoints until its owner completes them, evaluates reads, and restarts from
//! the bytes that survive a crash. The owner delivers messages and controls all timing.

mod disk;
pub(crate) mod files;
mod paged;

pub use crate::snapshot::meta_of;
pub use disk::MemoryDisk;

use crate::config::Config;
use crate::effects::{Effects, Persist, SnapshotVerdict};
use crate::engine::Engine;
use crate::frame;
use crate::ids::{ClusterId, CommandId, MemberId, RequestId};
use crate::input::Input;
use crate::interface::{Evidence, Job, Setup, StorageEvent};
use crate::membership::{InitialCluster, Member};
use crate::peer_message::{PeerBody, PeerMessage};
use crate::raft::SnapshotMeta;
use crate::request::{Caller, Request};
use crate::snapshot::{Checkpoint, Reader, ReceivedSnapshot, SnapshotError, Writer};
use crate::state::{State, StateView};
use crate::storage::{CleanupPlan, Missing};
use crate::survivor::{self, Unfit};
use crate::time::Time;
use crate::txn::Evaluation;
use bytes::Bytes;
use std::collections::VecDeque;

/// The cluster ID of all in-memory members.
pub const CLUSTER: ClusterId = ClusterId(0xc);
/// The chunk size for reading a snapshot. Chunks do not align with its sections.
const PIECE_BYTES: usize = 1000;

/// An engine with its server-side state and its disk.
#[derive(Debug)]
pub struct MemoryMember {
    /// `None` while the member is stopped.
    pub engine: Option<Engine>,
    /// The configuration of the current or next start.
    pub config: Config,
    /// The durable data, which survives a crash.
    pub disk: MemoryDisk,
    /// Writes that are not durable yet, oldest first.
    pub unsynced: VecDeque<Persist>,
    /// The engine's next wake-up time.
    pub wake_at: Option<Time>,
    /// The counter of the last request in this boot.
    pub request_counter: u64,
    /// A requested checkpoint that has not been written yet, with the cleanup that follows it.
    checkpoint: Option<(Checkpoint, Option<CleanupPlan>)>,
    /// Values that apply is waiting for.
    loads: VecDeque<Missing>,
    compares: VecDeque<(CommandId, Box<Evaluation>)>,
    /// The last membership change rejection, kept until a script prints it.
    pub(crate) rejection: Option<crate::interface::Rejection>,
    pub(crate) setup: Setup,
    /// Fully received snapshots that await the engine's verdict.
    arrived: VecDeque<(u64, Vec<u8>)>,
    /// The members and peer URLs that the engine last published to the transport.
    reached: Vec<(MemberId, Vec<String>)>,
}

impl MemoryMember {
    /// Creates a member that has never run, with only this snapshot on its disk.
    pub fn new(config: Config, meta: &SnapshotMeta, state: &State) -> MemoryMember {
        let disk = MemoryDisk::new(&config, meta, state, None);
        MemoryMember::with_disk(config, disk)
    }

    fn with_disk(config: Config, disk: MemoryDisk) -> MemoryMember {
        MemoryMember {
            engine: None,
            disk,
            config,
            unsynced: VecDeque::new(),
            wake_at: None,
            request_counter: 0,
            checkpoint: None,
            loads: VecDeque::new(),
            compares: VecDeque::new(),
            rejection: None,
            setup: Setup::default(),
            arrived: VecDeque::new(),
            reached: Vec::new(),
        }
    }

    /// Starts the member from its disk. See `Engine::recover` for `seed`.
    pub fn start(&mut self, seed: u64, now: Time) {
        let recovered = self.disk.recover(&self.config);
        self.setup.evidence = self.disk.evidence;
        self.reached = addresses(recovered.state.members().values());
        self.engine = Some(Engine::start(self.config.clone(), recovered, None, self.setup, seed, now));
    }

    /// Like `start`, but forces a new single-member cluster, as after a loss of quorum.
    ///
    /// # Errors
    /// No cluster can continue from the data on disk. The disk is left unchanged.
    pub fn start_alone(&mut self, seed: u64, now: Time) -> Result<(), Unfit> {
        let mut recovered = self.disk.recover(&self.config);
        if self.disk.files.is_some() {
            let history = recovered.state.history().encode();
            recovered.state = self.to_resident(recovered.meta.clone(), &recovered.state.view());
            recovered.state.adopt_history(history);
        }
        if let Some(state) = survivor::alone(self.config.member, self.config.release, &recovered)? {
            self.disk.install(&meta_of(&state), &state);
        }
        self.disk.evidence = Evidence::default();
        self.start(seed, now);
        Ok(())
    }

    /// Simulates a crash. Unsynced records are lost, except for the first `survivors`.
    pub fn crash(&mut self, survivors: usize) {
        let unsynced = std::mem::take(&mut self.unsynced).into_iter().flat_map(|write| write.records);
        self.disk.append(&unsynced.take(survivors).collect::<Vec<_>>());
        self.config.boot += 1;
        (self.engine, self.checkpoint, self.wake_at) = (None, None, None);
        self.arrived.clear();
        self.loads.clear();
        self.compares.clear();
        self.request_counter = 0;
    }

    /// Replaces the disk of a stopped member with one that has only this snapshot.
    pub fn wipe(&mut self, meta: &SnapshotMeta, state: &State) {
        self.config.boot = 1;
        self.config.incarnation.0 += 1;
        let files = self.disk.files.as_ref().map(|_| Default::default());
        self.disk = MemoryDisk::new(&self.config, meta, state, files);
    }

    fn running(&mut self) -> &mut Engine {
        self.engine.as_mut().expect("the member runs")
    }

    /// Passes an input to a running member.
    pub fn step(&mut self, now: Time, input: Input) {
        self.running().handle(now, input.into());
    }

    /// Submits a request from an anonymous client, and returns its ID.
    pub fn ask(&mut self, now: Time, require_leader: bool, request: Request) -> RequestId {
        self.ask_as(now, require_leader, Caller::Anonymous, request)
    }

    /// Like `ask`, on behalf of `caller`.
    pub fn ask_as(&mut self, now: Time, require_leader: bool, caller: Caller, request: Request) -> RequestId {
        self.request_counter += 1;
        let Config { member, boot, .. } = self.config;
        let id = RequestId { member, boot, counter: self.request_counter };
        self.step(now, Input::Request { id, require_leader, caller, request });
        id
    }

    /// Delivers a peer message, after a round trip through the frame codec.
    pub fn receive(&mut self, now: Time, message: &PeerMessage) {
        let Config { member, cluster, .. } = self.config;
        let bytes = frame::encode(message, cluster).into();
        let decoded = frame::decode(bytes, cluster, member).expect("a member encoded the frame");
        assert_eq!(decoded, *message, "a message survives its frame");
        self.step(now, Input::Peer(decoded));
    }

    /// Delivers a complete snapshot, with the message that announces it.
    ///
    /// # Errors
    /// The bytes are not a snapshot.
    pub fn receive_snapshot(
        &mut self,
        now: Time,
        message: PeerMessage,
        bytes: Vec<u8>,
    ) -> Result<(), SnapshotError> {
        let history = match &message.body {
            PeerBody::Raft(announcement) => announcement.context.clone(),
            _ => Bytes::new(),
        };
        let (state, file) = self.disk.import(bytes, history)?;
        self.arrived.push_back((state.applied().0, file));
        let received = ReceivedSnapshot { message, state: Box::new(state) };
        self.step(now, Input::SnapshotReceived(received));
        Ok(())
    }

    /// Returns the engine's effects, except those handled here: writes and checkpoints are queued for the
    /// disk, and reads are evaluated and added to the replies.
    pub fn take_effects(&mut self) -> Effects {
        let output = self.running().poll();
        let mut effects = output.effects;
        self.disk.evidence = output.evidence;
        self.rejection = output.rejection.or(self.rejection);
        for job in output.jobs {
            match job {
                Job::Load(missing) => self.loads.push_back(missing),
                Job::Compare(id, evaluation) => self.compares.push_back((id, evaluation)),
                // This member keeps all of its log and files, and followers catch up from memory.
                Job::ReadLog(_) | Job::Retain(_) | Job::Collect(_) => {}
            }
        }
        self.wake_at = effects.wake_at;
        if let Some(members) = &effects.members {
            self.reached = addresses(members);
        }
        let members = addresses(self.running().state().members().values());
        assert_eq!(self.reached, members, "the transport is told whom to reach");
        for verdict in effects.received.drain(..) {
            let (index, bytes) = self.arrived.pop_front().expect("each verdict has a received snapshot");
            if verdict == SnapshotVerdict::Installed {
                self.disk.keep_snapshot(index, bytes);
            }
        }
        self.unsynced.extend(effects.persist.take());
        if let Some(checkpoint) = effects.checkpoint.take() {
            assert!(self.checkpoint.is_none(), "one checkpoint at a time");
            self.checkpoint = Some((checkpoint, output.cleanup));
        }
        if self.disk.files.is_some() {
            self.load_effects(&mut effects);
        }
        effects.replies.extend(effects.reads.drain(..).map(|read| (read.id, read.evaluate())));
        effects
    }

    /// Makes the oldest write durable, and returns the messages that waited for it. Returns `None` if no
    /// write is pending.
    pub fn persist_one(&mut self, now: Time) -> Option<Vec<PeerMessage>> {
        let Persist { id, records, then_send } = self.unsynced.pop_front()?;
        self.disk.append(&records);
        self.step(now, Input::Persisted(id));
        Some(then_send)
    }

    /// The index of the requested checkpoint that has not been written yet, if any.
    pub fn checkpoint_index(&self) -> Option<u64> {
        self.checkpoint.as_ref().map(|(checkpoint, _)| checkpoint.meta.index)
    }

    /// Completes or abandons the pending checkpoint. Returns false if there is none.
    pub fn finish_checkpoint(&mut self, now: Time, is_written: bool) -> bool {
        let Some((checkpoint, cleanup)) = self.checkpoint.take() else { return false };
        if !is_written {
            self.step(now, Input::CheckpointAbandoned);
        } else if self.disk.files.is_some() {
            self.write_paged_checkpoint(now, checkpoint, cleanup);
        } else {
            let index = checkpoint.meta.index;
            self.disk.keep_snapshot(index, write_snapshot(checkpoint.meta, checkpoint.state));
            self.step(now, Input::CheckpointWritten { index });
        }
        if cleanup.is_some() {
            self.handle(now, StorageEvent::CleanupEnded.into());
        }
        true
    }
}

fn addresses<'a>(members: impl IntoIterator<Item = &'a Member>) -> Vec<(MemberId, Vec<String>)> {
    members.into_iter().map(|member| (member.id, member.peer_urls.clone())).collect()
}

/// The initial configuration of member `id` of an in-memory cluster.
pub fn config(id: u64) -> Config {
    let mut config = Config::new(MemberId(id), CLUSTER);
    config.name = format!("m{id}");
    config.client_urls = vec![format!("http://m{id}:2379")];
    config
}

/// The initial state of a cluster of members 1 to `members`.
pub fn first_state(members: u64) -> (SnapshotMeta, State) {
    let member = |id| Member::new(MemberId(id), vec![format!("http://m{id}:2380")], false);
    let members = (1..=members).map(|id| (MemberId(id), member(id))).collect();
    let state = State::first(&InitialCluster { members, id: CLUSTER });
    (meta_of(&state), state)
}

/// Encodes a whole snapshot.
pub fn write_snapshot(meta: SnapshotMeta, state: StateView) -> Vec<u8> {
    let mut writer = Writer::new(meta, state);
    std::iter::from_fn(|| writer.next_piece()).flatten().collect()
}

/// Decodes a whole snapshot.
///
/// # Errors
/// The bytes are not a snapshot.
pub fn read_snapshot(bytes: &[u8]) -> Result<(SnapshotMeta, State), SnapshotError> {
    let mut reader = Reader::new();
    bytes.chunks(PIECE_BYTES).try_for_each(|piece| reader.push(piece))?;
    reader.finish()
}

/// Asserts the invariants of any state: the incremental store hash matches a recomputed one, and a snapshot
/// decodes to the same state and re-encodes to the same bytes.
pub fn check_state(meta: SnapshotMeta, state: &State) {
    assert_eq!(state.store().hash(), state.store().hash_from_scratch(), "the store's hash");
    let bytes = write_snapshot(meta.clone(), state.view());
    let (reread_meta, reread) = read_snapshot(&bytes).expect("a snapshot written just now");
    assert_eq!((&reread_meta, reread.hash()), (&meta, state.hash()), "a snapshot read back");
    assert!(write_snapshot(meta, reread.view()) == bytes, "a snapshot has one form");
}
