//! Volumes and mounts. An open file stays on its volume, as it does after a mount over its directory.

use super::filesystem::{Inode, SimFilesystem};
use super::image::{Image, Survival, SyncPoint};
use super::{Machine, State};
use crate::check::Promise;
use crate::random::Stream;
use detcd_engine::ids::{ClusterId, Incarnation, MemberId};
use std::io;
use std::path::{Path, PathBuf};

/// Identifies a volume across all machines. A copy of a volume gets a new ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct VolumeId(u64);

/// A detached volume.
#[derive(Debug)]
pub(crate) struct Volume {
    id: VolumeId,
    filesystem: SimFilesystem,
    damaged: Vec<PathBuf>,
}

impl Volume {
    /// Adds the files of `other` whose paths this volume does not have.
    pub(crate) fn write_over(&mut self, other: Volume) {
        self.filesystem.add_missing(other.filesystem).expect("no path is both a file and a directory");
        self.damaged.extend(other.damaged);
    }
}

#[derive(Debug)]
pub(super) struct Mounts {
    ids: Stream,
    visible: VolumeId,
    /// The inaccessible file system: the root file system while the data volume is mounted, and otherwise the
    /// data volume.
    hidden: (VolumeId, SimFilesystem),
    has_changed: bool,
    /// The volume on which the current process has locked its directory, and the volume that it has pinned.
    locked: Option<VolumeId>,
    pinned: Option<VolumeId>,
    /// Whether a mount has changed during this boot.
    has_moved: bool,
}

impl Mounts {
    pub(super) fn new(mut ids: Stream) -> Mounts {
        let (visible, hidden) = (VolumeId(ids.any()), (VolumeId(ids.any()), SimFilesystem::new()));
        Mounts { ids, visible, hidden, has_changed: false, locked: None, pinned: None, has_moved: false }
    }

    pub(super) fn visible(&self) -> VolumeId {
        self.visible
    }

    pub(super) fn has_changed(&self) -> bool {
        self.has_changed
    }

    pub(super) fn begin_boot(&mut self) {
        (self.locked, self.pinned, self.has_moved) = (None, None, false);
    }

    pub(super) fn note_lock(&mut self) {
        self.locked = Some(self.visible);
    }

    pub(super) fn lose_power(&mut self, stream: &mut Stream) {
        if self.has_changed {
            self.hidden.1.lose_power(stream);
        }
    }
}

impl Machine {
    pub(crate) fn volume(&self) -> VolumeId {
        self.lock().mounts.visible
    }

    /// Whether any volume was ever mounted, unmounted or exchanged.
    pub(crate) fn has_changed_volume(&self) -> bool {
        self.lock().mounts.has_changed
    }

    /// Whether a mount has changed under the current process.
    pub(crate) fn has_moved(&self) -> bool {
        self.lock().mounts.has_moved
    }

    /// Unmounts the data volume if it is mounted, and otherwise mounts it.
    pub(crate) fn toggle_mount(&self) {
        let State { filesystem, mounts, trace, name, .. } = &mut *self.lock();
        std::mem::swap(filesystem, &mut mounts.hidden.1);
        std::mem::swap(&mut mounts.visible, &mut mounts.hidden.0);
        (mounts.has_changed, mounts.has_moved) = (true, true);
        trace.event(name, format_args!("has its volume mounted or unmounted"), &[]);
    }

    /// A snapshot of the volume, as a power loss would leave it now.
    pub(crate) fn image(&self) -> Volume {
        let State { filesystem, mounts, damaged, .. } = &mut *self.lock();
        let mut filesystem = filesystem.clone();
        filesystem.lose_power(&mut mounts.ids);
        Volume { id: VolumeId(mounts.ids.any()), filesystem, damaged: damaged.clone() }
    }

    /// A durable copy of all files, as reads return them now.
    pub(crate) fn copy(&self) -> Volume {
        let State { filesystem, mounts, damaged, .. } = &mut *self.lock();
        let mut filesystem = filesystem.clone();
        filesystem.keep(&mut mounts.ids, Survival::All);
        Volume { id: VolumeId(mounts.ids.any()), filesystem, damaged: damaged.clone() }
    }

    /// Attaches another volume to a machine that is down, and returns the one that it had.
    pub(crate) fn exchange(&self, volume: Volume) -> Volume {
        let state = &mut *self.lock();
        assert!(state.is_down, "the volume of {} is exchanged while it is up", state.name);
        state.trace.event(&state.name, format_args!("gets another volume"), &[]);
        let damaged = state.damaged.clone();
        state.damaged.extend(volume.damaged);
        state.mounts.has_changed = true;
        let id = std::mem::replace(&mut state.mounts.visible, volume.id);
        Volume { id, filesystem: std::mem::replace(&mut state.filesystem, volume.filesystem), damaged }
    }

    /// Attaches an empty volume, and returns the one that it had.
    pub(crate) fn detach(&self) -> Volume {
        let id = VolumeId(self.lock().mounts.ids.any());
        self.exchange(Volume { id, filesystem: SimFilesystem::new(), damaged: Vec::new() })
    }

    /// Removes all files.
    pub fn wipe(&self) {
        self.detach();
    }

    /// Panics if a process that has not pinned its volume accesses a volume other than the one that it
    /// locked.
    pub(super) fn require_own_volume(&self, path: &Path) {
        let state = self.lock();
        let Mounts { locked, pinned, visible, .. } = state.mounts;
        let is_own = pinned.is_some() || locked.is_none_or(|locked| locked == visible);
        let how = (!is_own).then(|| format!("{} uses {} on another volume", state.name, path.display()));
        // Release the lock before panicking, because destructors take it and it must not be poisoned.
        drop(state);
        if let Some(how) = how {
            panic!("{}", Promise::OwnDirectory.broken(how));
        }
    }

    /// Returns the member and incarnation of the volume's data directory. `None` if it is missing or
    /// unreadable.
    pub(crate) fn owner(&self) -> Option<(MemberId, Incarnation)> {
        Some((MemberId(self.meta_field("member ")?), Incarnation(self.meta_field("incarnation ")?)))
    }

    /// Returns the cluster ID of the volume's data directory.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.meta_field("cluster ").map(ClusterId)
    }

    fn meta_field(&self, name: &str) -> Option<u64> {
        let filesystem = &mut self.lock().filesystem;
        let image =
            filesystem.open(Path::new("/data/member/meta")).and_then(|inode| filesystem.file(inode)).ok()?;
        let text = String::from_utf8(image.read(0, image.length())).ok()?;
        u64::from_str_radix(text.lines().find_map(|line| line.strip_prefix(name))?, 16).ok()
    }
}

impl State {
    pub(super) fn pin(&mut self, boot: u32) -> io::Result<()> {
        if boot == self.boot {
            self.mounts.pinned.get_or_insert(self.mounts.visible);
        }
        self.check_pin()
    }

    pub(super) fn check_pin(&self) -> io::Result<()> {
        match self.mounts.pinned {
            Some(pinned) if pinned != self.mounts.visible => {
                Err(io::Error::other("the path leads elsewhere"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn file(&mut self, volume: VolumeId, inode: Inode) -> io::Result<&mut Image> {
        self.on_volume(volume)?.0.file(inode)
    }

    /// Completes a sync. Fails if the mount has changed, because the next start would not find the
    /// acknowledged data.
    pub(super) fn finish_sync(&mut self, volume: VolumeId, inode: Inode, point: SyncPoint) -> io::Result<()> {
        self.on_volume(volume)?.0.finish_sync(inode, point);
        self.check_pin()
    }

    pub(super) fn fail_sync(&mut self, volume: VolumeId, inode: Inode, point: SyncPoint) {
        if let Ok((filesystem, stream)) = self.on_volume(volume)
            && let Ok(image) = filesystem.file(inode)
        {
            image.fail_sync(point, stream);
        }
    }

    fn on_volume(&mut self, volume: VolumeId) -> io::Result<(&mut SimFilesystem, &mut Stream)> {
        let State { filesystem, mounts, stream, .. } = self;
        match &mut mounts.hidden {
            _ if volume == mounts.visible => Ok((filesystem, stream)),
            (id, hidden) if *id == volume => Ok((hidden, stream)),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }
}
