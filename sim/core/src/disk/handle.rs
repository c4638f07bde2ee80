//! The implementation of `server_sim::disk::Disk` for one boot of a member.

use super::faults::OperationKind;
use super::filesystem::Inode;
use super::image::SyncPoint;
use super::{Admission, Machine, State, VolumeId};
use madsim::time::sleep;
use server_sim::clock::BoxFuture;
use server_sim::disk::{DirLock, Disk, File, closed};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const EIO: i32 = 5;

/// A handle to a machine's disk that is valid for one boot.
#[derive(Clone, Debug)]
pub struct SimDisk {
    machine: Machine,
    boot: u32,
    stays_open: bool,
}

/// Describes an operation for tracing and fault injection.
#[derive(Clone, Copy)]
struct Asked<'a> {
    kind: OperationKind,
    doing: &'static str,
    path: &'a Path,
    /// The free space that the operation needs.
    needed_bytes: u64,
}

impl<'a> Asked<'a> {
    fn read(doing: &'static str, path: &'a Path) -> Asked<'a> {
        Asked { kind: OperationKind::Read, doing, path, needed_bytes: 0 }
    }

    fn write(doing: &'static str, path: &'a Path) -> Asked<'a> {
        Asked { kind: OperationKind::Write, doing, path, needed_bytes: 0 }
    }

    fn create(doing: &'static str, path: &'a Path) -> Asked<'a> {
        Asked { needed_bytes: 1, ..Asked::write(doing, path) }
    }
}

impl SimDisk {
    pub(super) fn new(machine: Machine, boot: u32) -> SimDisk {
        SimDisk { machine, boot, stays_open: false }
    }

    /// Makes this handle stay usable after `close`, for a process that opens and closes the disk several
    /// times.
    pub(crate) fn staying_open(self) -> SimDisk {
        SimDisk { stays_open: true, ..self }
    }

    /// Performs an operation, which takes effect immediately. It never completes if the power has failed. If
    /// an error is injected, `failing` applies the partial effect instead.
    fn ask<T: Send + 'static>(
        &self,
        asked: Asked<'_>,
        operation: impl FnOnce(&mut State) -> io::Result<T>,
        failing: impl FnOnce(&mut State),
    ) -> BoxFuture<'static, io::Result<T>> {
        let Asked { kind, doing, path, needed_bytes } = asked;
        let mut state = self.machine.lock();
        let admission = state.admits(self.boot);
        match admission {
            Admission::Dead => return Box::pin(std::future::pending()),
            Admission::Closed => return Box::pin(std::future::ready(Err(closed()))),
            Admission::Done | Admission::Last => {}
        }
        state.trace.event(&state.name, format_args!("disk {doing} {}", path.display()), &[]);
        if admission == Admission::Last {
            // A sync during which the power failed does not count.
            if kind == OperationKind::Write {
                drop(operation(&mut state));
            }
            return Box::pin(std::future::pending());
        }
        if let Some(error) = state.fails(kind, needed_bytes, path) {
            failing(&mut state);
            return Box::pin(std::future::ready(Err(error)));
        }
        let takes = state.takes(kind, path);
        let answer = operation(&mut state);
        drop(state);
        if takes.is_zero() {
            return Box::pin(std::future::ready(answer));
        }
        let disk = self.clone();
        Box::pin(async move {
            sleep(takes).await;
            if disk.is_up() { answer } else { std::future::pending().await }
        })
    }

    /// Like `ask`, for an operation whose failure has no effect.
    fn now<T: Send + 'static>(
        &self,
        asked: Asked<'_>,
        operation: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> BoxFuture<'static, io::Result<T>> {
        self.ask(asked, operation, |_| {})
    }

    fn is_up(&self) -> bool {
        let state = self.machine.lock();
        !state.is_down && state.boot == self.boot
    }

    /// Like `now`, but first checks that the path is still on the pinned volume.
    fn change<T: Send + 'static>(
        &self,
        asked: Asked<'_>,
        operation: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> BoxFuture<'static, io::Result<T>> {
        if self.is_up() {
            self.machine.require_own_volume(asked.path);
        }
        self.now(asked, |state| {
            state.check_pin()?;
            operation(state)
        })
    }

    fn file(&self, path: &Path, inode: Inode, state: &mut State) -> Arc<dyn File> {
        let _open = state.filesystem.keep_open(inode);
        Arc::new(SimFile {
            disk: self.clone(),
            path: path.to_owned(),
            volume: state.mounts.visible(),
            inode,
            _open,
        })
    }
}

/// Holds a directory lock until it is dropped or its boot ends.
struct Locked {
    disk: SimDisk,
    dir: PathBuf,
}

impl Drop for Locked {
    fn drop(&mut self) {
        let mut state = self.disk.machine.lock();
        if state.boot == self.disk.boot {
            state.locked.remove(&self.dir);
        }
    }
}

impl Disk for SimDisk {
    fn create_dir(&self, path: &Path) -> BoxFuture<'static, io::Result<()>> {
        self.change(Asked::create("create_dir", path), |state| state.filesystem.create_dir(path))
    }

    fn lock(&self, dir: &Path) -> BoxFuture<'static, io::Result<DirLock>> {
        self.now(Asked::read("lock", dir), |state| {
            if !state.locked.insert(dir.to_owned()) {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            state.mounts.note_lock();
            Ok(Box::new(Locked { disk: self.clone(), dir: dir.to_owned() }) as DirLock)
        })
    }

    fn list(&self, dir: &Path) -> BoxFuture<'static, io::Result<Vec<String>>> {
        self.now(Asked::read("list", dir), |state| state.filesystem.list(dir))
    }

    fn create(&self, path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn File>>> {
        self.change(Asked::create("create", path), |state| {
            Ok(self.file(path, state.filesystem.create(path)?, state))
        })
    }

    fn open(&self, path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn File>>> {
        self.change(Asked::read("open", path), |state| {
            Ok(self.file(path, state.filesystem.open(path)?, state))
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> BoxFuture<'static, io::Result<()>> {
        if self.is_up() && !self.machine.has_moved() {
            self.machine.check_snapshot(from, to);
        }
        self.change(Asked::write("rename to", to), |state| {
            state.filesystem.rename(from, to)?;
            if to.ends_with("member") {
                state.filesystem.expose_first_batch(&to.join("wal"));
            }
            Ok(())
        })
    }

    fn remove(&self, path: &Path) -> BoxFuture<'static, io::Result<()>> {
        self.change(Asked::write("remove", path), |state| state.filesystem.remove(path))
    }

    fn sync_dir(&self, dir: &Path) -> BoxFuture<'static, io::Result<()>> {
        let asked = Asked { kind: OperationKind::Sync, doing: "sync_dir", path: dir, needed_bytes: 0 };
        // Directory entries are journaled, so a failed sync leaves their durability unchanged.
        self.change(asked, |state| state.filesystem.sync_dir(dir))
    }

    /// Pins the whole file system, because it is a single volume.
    fn pin(&self, _dir: &Path) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(std::future::ready(self.machine.lock().pin(self.boot)))
    }

    fn free_bytes(&self, _dir: &Path) -> BoxFuture<'static, io::Result<Option<u64>>> {
        Box::pin(std::future::ready(Ok(self.machine.lock().free_bytes())))
    }

    /// Operations take effect immediately, so none is in flight.
    fn close(&self, lock: DirLock) -> BoxFuture<'static, ()> {
        let mut state = self.machine.lock();
        if state.boot == self.boot && !self.stays_open {
            state.is_closed = true;
        }
        drop(state);
        drop(lock);
        Box::pin(std::future::ready(()))
    }
}

#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    path: PathBuf,
    volume: VolumeId,
    inode: Inode,
    _open: Arc<()>,
}

impl SimFile {
    fn growth_bytes(&self, new_length: u64) -> u64 {
        let length = self.disk.machine.lock().file(self.volume, self.inode).map_or(0, |image| image.length());
        new_length.saturating_sub(length as u64)
    }
}

impl File for SimFile {
    fn write_at(&self, offset: u64, bytes: Vec<u8>) -> BoxFuture<'static, io::Result<()>> {
        let needed_bytes = self.growth_bytes(offset + bytes.len() as u64);
        let asked = Asked { needed_bytes, ..Asked::write("write", &self.path) };
        self.disk.ask(
            asked,
            |state| {
                state.trace.event(&state.name, format_args!("at {offset}: {}", bytes.len()), &bytes);
                state.file(self.volume, self.inode).map(|image| image.write(place(offset), &bytes))
            },
            |state| {
                let fitting_bytes = bytes.len()
                    - place(
                        needed_bytes
                            .saturating_sub(state.free_bytes().unwrap_or(u64::MAX))
                            .min(bytes.len() as u64),
                    );
                let written = state.stream.index(fitting_bytes + 1);
                if let Ok(image) = state.file(self.volume, self.inode) {
                    image.write_torn(place(offset), &bytes[..written]);
                }
            },
        )
    }

    fn read_at(&self, offset: u64, length: usize) -> BoxFuture<'static, io::Result<Vec<u8>>> {
        let asked = Asked::read("read", &self.path);
        self.disk.now(asked, |state| {
            let (image, range) =
                (state.file(self.volume, self.inode)?, place(offset)..place(offset).saturating_add(length));
            if image.unreadable.iter().any(|at| range.contains(at)) {
                return Err(io::Error::from_raw_os_error(EIO));
            }
            Ok(image.read(range.start, length))
        })
    }

    /// Writing zeros to unused space changes nothing, so this only checks that the range holds no record.
    fn initialize(&self, range: std::ops::Range<u64>) {
        if let Ok(image) = self.disk.machine.lock().file(self.volume, self.inode) {
            let found = image.read(place(range.start), place(range.end - range.start));
            let has_record = found.windows(4).any(|bytes| bytes == b"dRec");
            assert!(!has_record, "zeros would overwrite a record in {range:?} of {}", self.path.display());
        }
    }

    fn sync_data(&self) -> BoxFuture<'static, io::Result<()>> {
        let mut state = self.disk.machine.lock();
        match state.admits(self.disk.boot) {
            Admission::Done => {}
            Admission::Closed => return Box::pin(std::future::ready(Err(closed()))),
            Admission::Last | Admission::Dead => return Box::pin(std::future::pending()),
        }
        let point: SyncPoint = match state.file(self.volume, self.inode) {
            Ok(image) => image.begin_sync(),
            Err(error) => return Box::pin(std::future::ready(Err(error))),
        };
        let takes = state.sync_takes(&self.path);
        state.trace.event(&state.name, format_args!("disk sync {} in {takes:?}", self.path.display()), &[]);
        let error = state.fails(OperationKind::Sync, 0, &self.path);
        if error.is_some() {
            state.fail_sync(self.volume, self.inode, point);
        }
        drop(state);
        let (disk, volume, inode) = (self.disk.clone(), self.volume, self.inode);
        Box::pin(async move {
            if !takes.is_zero() {
                sleep(takes).await;
            }
            match error {
                _ if !disk.is_up() => std::future::pending().await,
                Some(error) => Err(error),
                None => disk.machine.lock().finish_sync(volume, inode, point),
            }
        })
    }

    fn preallocate(&self, length: u64) -> BoxFuture<'static, io::Result<()>> {
        let asked = Asked {
            needed_bytes: self.growth_bytes(length).max(1),
            ..Asked::write("preallocate", &self.path)
        };
        self.disk.now(asked, |state| {
            state.file(self.volume, self.inode)?.extend(place(length));
            Ok(())
        })
    }

    fn length(&self) -> BoxFuture<'static, io::Result<u64>> {
        let asked = Asked::read("length", &self.path);
        self.disk.now(asked, |state| Ok(state.file(self.volume, self.inode)?.length() as u64))
    }
}

fn place(offset: u64) -> usize {
    usize::try_from(offset).expect("a simulated file fits in memory")
}
