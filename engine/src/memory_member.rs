//! Runs an engine with a disk in memory, for tests, fuzzers and benchmarks. The server does not use it.
//!
//! It queues WAL writes and checkpoints until its owner completes them, evaluates reads, and restarts from the bytes that
//! a crash leaves. The owner delivers messages and decides when everything happens.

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

/// The cluster of all members in memory.
pub const CLUSTER: ClusterId = ClusterId(0xc);
/// A snapshot is read in pieces of so many bytes, which do not fit its sections.
const PIECE_BYTES: usize = 1000;

/// A member, what its shell holds, and its disk.
#[derive(Debug)]
pub struct MemoryMember {
    /// While it runs.
    pub engine: Option<Engine>,
    /// What it was started with, or will be.
    pub config: Config,
    /// What a crash leaves.
    pub disk: MemoryDisk,
    /// Writes that the disk does not have yet, oldest first.
    pub unsynced: VecDeque<Persist>,
    /// When the engine wants to be woken.
    pub wake_at: Option<Time>,
    /// Of the last request in this boot.
    pub request_counter: u64,
    /// A snapshot that the engine asked for and the disk does not have yet, with the cleanup that follows it.
    checkpoint: Option<(Checkpoint, Option<CleanupPlan>)>,
    /// Values that apply is waiting for.
    loads: VecDeque<Missing>,
    compares: VecDeque<(CommandId, Box<Evaluation>)>,
    /// The last one that no script has printed yet.
    pub(crate) rejection: Option<crate::interface::Rejection>,
    pub(crate) setup: Setup,
    /// Snapshots that arrived whole, until the engine says what is to become of them.
    arrived: VecDeque<(u64, Vec<u8>)>,
    /// Whom the transport reaches, and where, as it was told.
    reached: Vec<(MemberId, Vec<String>)>,
}

impl MemoryMember {
    /// A member that has never run, with this snapshot and nothing else on its disk.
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

    /// Starts the member from its disk. `seed` is `Engine::recover`'s.
    pub fn start(&mut self, seed: u64, now: Time) {
        let recovered = self.disk.recover(&self.config);
        self.setup.evidence = self.disk.evidence;
        self.reached = addresses(recovered.state.members().values());
        self.engine = Some(Engine::start(self.config.clone(), recovered, None, self.setup, seed, now));
    }

    /// As `start`, for the one member that is left of its cluster.
    ///
    /// # Errors
    /// No cluster could go on from what the disk holds, which is as it was.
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

    /// The process ends, and what the disk does not have is lost, but for the first `survivors` records of it.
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

    /// The disk of a member that does not run is replaced by one with this snapshot and nothing else.
    pub fn wipe(&mut self, meta: &SnapshotMeta, state: &State) {
        self.config.boot = 1;
        self.config.incarnation.0 += 1;
        let files = self.disk.files.as_ref().map(|_| Default::default());
        self.disk = MemoryDisk::new(&self.config, meta, state, files);
    }

    fn running(&mut self) -> &mut Engine {
        self.engine.as_mut().expect("the member runs")
    }

    /// Something happens to a member that runs.
    pub fn step(&mut self, now: Time, input: Input) {
        self.running().handle(now, input.into());
    }

    /// A client that is nobody asks; what it is asked under.
    pub fn ask(&mut self, now: Time, require_leader: bool, request: Request) -> RequestId {
        self.ask_as(now, require_leader, Caller::Anonymous, request)
    }

    /// Likewise, on behalf of somebody.
    pub fn ask_as(&mut self, now: Time, require_leader: bool, caller: Caller, request: Request) -> RequestId {
        self.request_counter += 1;
        let Config { member, boot, .. } = self.config;
        let id = RequestId { member, boot, counter: self.request_counter };
        self.step(now, Input::Request { id, require_leader, caller, request });
        id
    }

    /// A member's message arrives, in the frame it travels in.
    pub fn receive(&mut self, now: Time, message: &PeerMessage) {
        let Config { member, cluster, .. } = self.config;
        let bytes = frame::encode(message, cluster).into();
        let decoded = frame::decode(bytes, cluster, member).expect("a member's own frame");
        assert_eq!(decoded, *message, "a message survives its frame");
        self.step(now, Input::Peer(decoded));
    }

    /// A snapshot arrives whole, with the message that announces it.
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

    /// What the engine asks for, without what is done here: writes and snapshots wait for the disk, and reads are among
    /// the replies.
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
            let (index, bytes) = self.arrived.pop_front().expect("one for each that arrived");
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

    /// The oldest write becomes durable. Returns the messages that waited for it; `None` where there was no write.
    pub fn persist_one(&mut self, now: Time) -> Option<Vec<PeerMessage>> {
        let Persist { id, records, then_send } = self.unsynced.pop_front()?;
        self.disk.append(&records);
        self.step(now, Input::Persisted(id));
        Some(then_send)
    }

    /// The index of a snapshot that the engine asked for and the disk does not have yet.
    pub fn checkpoint_index(&self) -> Option<u64> {
        self.checkpoint.as_ref().map(|(checkpoint, _)| checkpoint.meta.index)
    }

    /// That snapshot becomes durable, or is given up. False where there is none.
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

/// How member `id` of a cluster in memory is started first.
pub fn config(id: u64) -> Config {
    let mut config = Config::new(MemberId(id), CLUSTER);
    config.name = format!("m{id}");
    config.client_urls = vec![format!("http://m{id}:2379")];
    config
}

/// The first state of a cluster of members 1 to `members`.
pub fn first_state(members: u64) -> (SnapshotMeta, State) {
    let member = |id| Member::new(MemberId(id), vec![format!("http://m{id}:2380")], false);
    let members = (1..=members).map(|id| (MemberId(id), member(id))).collect();
    let state = State::first(&InitialCluster { members, id: CLUSTER });
    (meta_of(&state), state)
}

/// All of a snapshot's bytes.
pub fn write_snapshot(meta: SnapshotMeta, state: StateView) -> Vec<u8> {
    let mut writer = Writer::new(meta, state);
    std::iter::from_fn(|| writer.next_piece()).flatten().collect()
}

/// What a snapshot's bytes say.
///
/// # Errors
/// The bytes are not a snapshot.
pub fn read_snapshot(bytes: &[u8]) -> Result<(SnapshotMeta, State), SnapshotError> {
    let mut reader = Reader::new();
    bytes.chunks(PIECE_BYTES).try_for_each(|piece| reader.push(piece))?;
    reader.finish()
}

/// Asserts what is true of every state: its hash is that of what is in it, and a snapshot of it reads back as the same
/// state, which has the same bytes again.
pub fn check_state(meta: SnapshotMeta, state: &State) {
    assert_eq!(state.store().hash(), state.store().hash_from_scratch(), "the store's hash");
    let bytes = write_snapshot(meta.clone(), state.view());
    let (reread_meta, reread) = read_snapshot(&bytes).expect("a snapshot written just now");
    assert_eq!((&reread_meta, reread.hash()), (&meta, state.hash()), "a snapshot read back");
    assert!(write_snapshot(meta, reread.view()) == bytes, "a snapshot has one form");
}
