//! The `Disk` and `File` of one boot of a `Machine`.

use super::{Machine, Node, State, apply, name};
use crate::disk::{DirLock, Disk, File, closed};
use std::future::Future;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};

type IoFuture<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send>>;

#[derive(Clone, Debug)]
pub(super) struct PowerDisk {
    pub(super) machine: Machine,
    pub(super) is_closed: Arc<AtomicBool>,
}

impl PowerDisk {
    /// Applies a call immediately, and completes it after yielding to other tasks.
    fn call<T: Send + 'static>(
        &self,
        verb: &str,
        path: &Path,
        does: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> IoFuture<T> {
        let done = self.admits(verb, path).and_then(|mut state| does(&mut state));
        let machine = self.machine.clone();
        Box::pin(async move {
            tokio::task::yield_now().await;
            let is_stuck = machine.lock().is_stuck;
            if is_stuck {
                std::future::pending::<()>().await;
            }
            done
        })
    }

    fn admits(&self, verb: &str, path: &Path) -> io::Result<MutexGuard<'_, State>> {
        if self.is_closed.load(Ordering::SeqCst) {
            return Err(closed());
        }
        let mut state = self.machine.lock();
        state.calls.push(format!("{verb} {}", path.display()));
        if !["list", "open", "read", "measure"].contains(&verb) {
            state.remember();
        }
        match state.fails_at == Some(state.calls.len() - 1) {
            true => Err(io::Error::other("the disk is on fire")),
            false => Ok(state),
        }
    }

    /// Like `call`, but takes effect only on completion, so the power can fail before then.
    fn sync(&self, does: impl FnOnce(&mut State) + Send + 'static) -> IoFuture<()> {
        let machine = self.machine.clone();
        Box::pin(async move {
            for _ in 0..5 {
                tokio::task::yield_now().await;
            }
            let mut state = machine.lock();
            state.remember();
            does(&mut state);
            Ok(())
        })
    }

    fn file(&self, path: &Path, node: usize) -> Arc<dyn File> {
        Arc::new(PowerFile { disk: self.clone(), path: path.to_owned(), node })
    }
}

/// Releases a directory lock on drop.
struct Locked(Machine, PathBuf);

impl Drop for Locked {
    fn drop(&mut self) {
        self.0.lock().locked.remove(&self.1);
    }
}

impl Disk for PowerDisk {
    fn create_dir(&self, path: &Path) -> IoFuture<()> {
        self.call("create directory", path, |state| {
            state.create_dir(path);
            Ok(())
        })
    }

    fn lock(&self, dir: &Path) -> IoFuture<DirLock> {
        self.call("lock", dir, |state| {
            state.find(dir)?;
            let is_free = state.locked.insert(dir.to_owned());
            let lock = || Box::new(Locked(self.machine.clone(), dir.to_owned())) as DirLock;
            is_free.then(lock).ok_or_else(|| ErrorKind::WouldBlock.into())
        })
    }

    fn list(&self, dir: &Path) -> IoFuture<Vec<String>> {
        self.call("list", dir, |state| Ok(state.nodes[state.find(dir)?].names.keys().cloned().collect()))
    }

    /// Replaces an existing file with an empty one.
    fn create(&self, path: &Path) -> IoFuture<Arc<dyn File>> {
        self.call("create", path, |state| {
            let node = state.add(Node::default());
            let (dir, name) = state.place(path)?;
            dir.rename(vec![(name, Some(node))]);
            Ok(self.file(path, node))
        })
    }

    fn open(&self, path: &Path) -> IoFuture<Arc<dyn File>> {
        self.call("open", path, |state| Ok(self.file(path, state.find(path)?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> IoFuture<()> {
        assert_eq!(from.parent(), to.parent(), "a rename is within a directory");
        self.call("rename", from, |state| {
            let node = state.find(from)?;
            let (dir, old) = state.place(from)?;
            dir.rename(vec![(old, None), (name(to), Some(node))]);
            Ok(())
        })
    }

    fn remove(&self, path: &Path) -> IoFuture<()> {
        self.call("remove", path, |state| {
            if state.find(path).is_ok() {
                let (dir, name) = state.place(path)?;
                dir.rename(vec![(name, None)]);
            }
            Ok(())
        })
    }

    fn sync_dir(&self, dir: &Path) -> IoFuture<()> {
        let begun = self.admits("sync", dir).and_then(|state| {
            let dir = state.find(dir)?;
            Ok((dir, state.nodes[dir].renamings.len()))
        });
        match begun {
            Ok((dir, count)) => self.sync(move |state| {
                let Node { durable_names, renamings, .. } = &mut state.nodes[dir];
                let count = count.min(renamings.len());
                renamings.drain(..count).for_each(|renaming| apply(durable_names, &renaming));
            }),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    fn close(&self, lock: DirLock) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.is_closed.store(true, Ordering::SeqCst);
        drop(lock);
        Box::pin(std::future::ready(()))
    }
}

#[derive(Debug)]
struct PowerFile {
    disk: PowerDisk,
    path: PathBuf,
    node: usize,
}

impl PowerFile {
    fn call<T: Send + 'static>(&self, verb: &str, does: impl FnOnce(&mut Node) -> T) -> IoFuture<T> {
        self.disk.call(verb, &self.path, |state| Ok(does(&mut state.nodes[self.node])))
    }
}

impl File for PowerFile {
    fn write_at(&self, offset: u64, bytes: Vec<u8>) -> IoFuture<()> {
        self.disk.call("write", &self.path, |state| {
            state.has_room(self.node, offset as usize + bytes.len())?;
            state.writes += 1;
            state.nodes[self.node].write(state.writes, offset as usize, &bytes);
            Ok(())
        })
    }

    fn read_at(&self, offset: u64, length: usize) -> IoFuture<Vec<u8>> {
        self.call("read", |node| node.bytes.iter().skip(offset as usize).take(length).copied().collect())
    }

    /// A failed sync leaves its data in the cache but marks it clean, so later syncs do not write it.
    fn sync_data(&self) -> IoFuture<()> {
        let node = self.node;
        let begun =
            self.disk.admits("sync", &self.path).map(|state| (state.writes, state.nodes[node].bytes.clone()));
        match begun {
            Ok((writes, bytes)) => self.disk.sync(move |state| {
                let Node { durable_bytes, written, .. } = &mut state.nodes[node];
                durable_bytes.resize(durable_bytes.len().max(bytes.len()), 0);
                for (_, range) in written.iter().filter(|(number, _)| *number <= writes) {
                    durable_bytes[range.clone()].copy_from_slice(&bytes[range.clone()]);
                }
                written.retain(|(number, _)| *number > writes);
            }),
            Err(error) => {
                self.disk.machine.lock().nodes[node].written.clear();
                Box::pin(std::future::ready(Err(error)))
            }
        }
    }

    fn preallocate(&self, length: u64) -> IoFuture<()> {
        self.disk.call("allocate space for", &self.path, |state| {
            state.has_room(self.node, length as usize)?;
            state.nodes[self.node].bytes.resize(length as usize, 0);
            Ok(())
        })
    }

    fn length(&self) -> IoFuture<u64> {
        self.call("measure", |node| node.bytes.len() as u64)
    }
}
