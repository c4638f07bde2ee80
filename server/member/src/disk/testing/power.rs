//! An in-memory disk that provides only the guarantees of the `Disk` trait. Power can fail before any change,
//! and any call can fail. The disk records every possible crash state as it is used, so one run of a member
//! tests a power loss at every point.

mod handles;

use crate::disk::Disk;
use handles::PowerDisk;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

/// The contents of a disk by path: a file's bytes, or `None` for a directory.
pub type Tree = BTreeMap<PathBuf, Option<Vec<u8>>>;

/// Which unsynced changes survive a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept {
    Nothing,
    /// Only the last change, because later changes can survive without earlier ones.
    Last,
    All,
}

impl Kept {
    pub const EACH: [Kept; 3] = [Kept::Nothing, Kept::Last, Kept::All];

    fn of<T>(self, changes: &[T]) -> &[T] {
        let lost = match self {
            Kept::Nothing => changes.len(),
            Kept::Last => changes.len().saturating_sub(1),
            Kept::All => 0,
        };
        &changes[lost..]
    }
}

/// Directory entries that are added or removed atomically.
type Renaming = Vec<(String, Option<usize>)>;

/// An inode: a file or directory, independent of its name.
#[derive(Clone, Debug, Default)]
struct Node {
    is_dir: bool,
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    renamings: Vec<Renaming>,
    bytes: Vec<u8>,
    durable_bytes: Vec<u8>,
    /// The ranges written since the last sync, each with its write's sequence number.
    written: Vec<(u64, Range<usize>)>,
}

impl Node {
    fn rename(&mut self, renaming: Renaming) {
        apply(&mut self.names, &renaming);
        self.renamings.push(renaming);
    }

    fn write(&mut self, number: u64, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        self.bytes.resize(self.bytes.len().max(end), 0);
        self.bytes[offset..end].copy_from_slice(bytes);
        self.written.push((number, offset..end));
    }

    fn names_left(&self, kept: Kept) -> BTreeMap<String, usize> {
        let mut names = self.durable_names.clone();
        kept.of(&self.renamings).iter().for_each(|renaming| apply(&mut names, renaming));
        names
    }

    fn bytes_left(&self, kept: Kept) -> Vec<u8> {
        let (mut bytes, written) = (self.durable_bytes.clone(), kept.of(&self.written));
        if kept == Kept::All {
            bytes.resize(self.bytes.len(), 0);
        }
        for (_, range) in written {
            bytes.resize(bytes.len().max(range.end), 0);
            bytes[range.clone()].copy_from_slice(&self.bytes[range.clone()]);
        }
        bytes
    }
}

fn apply(names: &mut BTreeMap<String, usize>, renaming: &Renaming) {
    for (name, node) in renaming {
        match node {
            Some(node) => names.insert(name.clone(), *node),
            None => names.remove(name),
        };
    }
}

#[derive(Debug, Default)]
struct State {
    /// The first node is the root.
    nodes: Vec<Node>,
    locked: BTreeSet<PathBuf>,
    writes: u64,
    calls: Vec<String>,
    fails_at: Option<usize>,
    is_stuck: bool,
    /// The total capacity for all files. `None` means unlimited.
    room_bytes: Option<usize>,
    acknowledged: u64,
    /// Each possible crash state, mapped to the number of acknowledged operations when it first and last
    /// occurred.
    left: BTreeMap<Tree, (u64, u64)>,
    is_remembering: bool,
}

impl State {
    fn with(tree: &Tree) -> State {
        let root = Node { is_dir: true, ..Node::default() };
        let mut state = State { nodes: vec![root], ..State::default() };
        for (path, bytes) in tree {
            let (is_dir, bytes) = (bytes.is_none(), bytes.clone().unwrap_or_default());
            let node = state.add(Node { is_dir, durable_bytes: bytes.clone(), bytes, ..Node::default() });
            let (dir, name) = state.place(path).expect("a directory precedes its entries");
            dir.names.insert(name.clone(), node);
            dir.durable_names.insert(name, node);
        }
        state
    }

    fn add(&mut self, node: Node) -> usize {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn find(&self, path: &Path) -> io::Result<usize> {
        let names = path.iter().skip(1).map(|name| name.to_string_lossy());
        names.into_iter().try_fold(0, |dir, name| {
            self.nodes[dir].names.get(&*name).copied().ok_or_else(|| ErrorKind::NotFound.into())
        })
    }

    /// Returns the parent directory and the file name of `path`.
    fn place(&mut self, path: &Path) -> io::Result<(&mut Node, String)> {
        let dir = self.find(path.parent().expect("the path is not the root"))?;
        Ok((&mut self.nodes[dir], name(path)))
    }

    fn create_dir(&mut self, path: &Path) -> usize {
        if let Ok(found) = self.find(path) {
            return found;
        }
        let parent = self.create_dir(path.parent().expect("the root directory exists"));
        let made = self.add(Node { is_dir: true, ..Node::default() });
        self.nodes[parent].rename(vec![(name(path), Some(made))]);
        made
    }

    /// Fails if there is no space to extend a file to `length`.
    fn has_room(&self, node: usize, length: usize) -> io::Result<()> {
        let Some(room) = self.room_bytes else { return Ok(()) };
        let used: usize = self.left(Kept::All, Kept::All).values().flatten().map(Vec::len).sum();
        let wanted = length.saturating_sub(self.nodes[node].bytes.len());
        let fits = wanted == 0 || used + wanted <= room;
        fits.then_some(()).ok_or_else(|| ErrorKind::StorageFull.into())
    }

    fn left(&self, names: Kept, bytes: Kept) -> Tree {
        let (mut tree, mut dirs) = (Tree::new(), vec![(PathBuf::from("/"), 0)]);
        while let Some((path, dir)) = dirs.pop() {
            for (name, found) in self.nodes[dir].names_left(names) {
                let (path, node) = (path.join(name), &self.nodes[found]);
                tree.insert(path.clone(), (!node.is_dir).then(|| node.bytes_left(bytes)));
                if node.is_dir {
                    dirs.push((path, found));
                }
            }
        }
        tree
    }

    /// Records the states that a power loss at this point could leave.
    fn remember(&mut self) {
        if !self.is_remembering {
            return;
        }
        for names in Kept::EACH {
            for bytes in Kept::EACH {
                let left = self.left(names, bytes);
                self.left.entry(left).or_insert((self.acknowledged, 0)).1 = self.acknowledged;
            }
        }
    }
}

fn name(path: &Path) -> String {
    path.file_name().expect("the path has a file name").to_string_lossy().into_owned()
}

/// A simulated machine with an in-memory disk.
#[derive(Clone, Debug)]
pub struct Machine(Arc<Mutex<State>>);

impl super::contract::Machine for Machine {
    fn dir(&self) -> PathBuf {
        PathBuf::from("/data")
    }
    fn boot(&self) -> Arc<dyn Disk> {
        self.boot()
    }
}

impl Machine {
    /// Creates a machine whose disk durably contains `tree`.
    pub fn with(tree: &Tree) -> Machine {
        Machine(Arc::new(Mutex::new(State::with(tree))))
    }

    pub fn boot(&self) -> Arc<dyn Disk> {
        Arc::new(PowerDisk { machine: self.clone(), is_closed: Arc::default() })
    }

    /// Returns the contents that a crash would leave at this point.
    pub fn left(&self, names: Kept, bytes: Kept) -> Tree {
        self.lock().left(names, bytes)
    }

    /// Simulates a power loss.
    pub fn crash(&self, kept: Kept) {
        let mut state = self.lock();
        *state = State::with(&state.left(kept, kept));
    }

    /// Starts recording possible crash states.
    pub fn remember(&self) {
        self.lock().is_remembering = true;
    }

    /// Returns all recorded crash states, each with the number of acknowledged operations when it first and
    /// last occurred.
    pub fn left_at_any_time(&self) -> BTreeMap<Tree, (u64, u64)> {
        let mut state = self.lock();
        state.remember();
        std::mem::take(&mut state.left)
    }

    /// Counts an acknowledged operation, which a crash must not lose.
    pub fn acknowledge(&self) {
        self.lock().acknowledged += 1;
    }

    pub fn acknowledged(&self) -> u64 {
        self.lock().acknowledged
    }

    /// Returns all calls made to the disk, in order.
    pub fn calls(&self) -> Vec<String> {
        self.lock().calls.clone()
    }

    /// Makes the call with this index fail.
    pub fn fail_at(&self, call: usize) {
        self.lock().fails_at = Some(call);
    }

    pub fn holds(&self, path: &Path) -> bool {
        self.lock().find(path).is_ok()
    }

    pub fn read(&self, path: &Path) -> Vec<u8> {
        let state = self.lock();
        state.nodes[state.find(path).unwrap()].bytes.clone()
    }

    /// Overwrites a file directly, bypassing the `Disk` interface.
    pub fn write(&self, path: &Path, bytes: Vec<u8>) {
        let mut state = self.lock();
        let node = state.find(path).unwrap();
        state.nodes[node].bytes = bytes;
    }

    /// Sets the total capacity for all files.
    pub fn has_room_for(&self, bytes: Option<usize>) {
        self.lock().room_bytes = bytes;
    }

    /// Simulates a hung disk, whose calls never complete.
    pub fn get_stuck(&self) {
        self.lock().is_stuck = true;
    }

    pub fn has_failed(&self) -> bool {
        let state = self.lock();
        state.fails_at.is_some_and(|call| call < state.calls.len())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}
