//! An object store in memory, with latency, failures, a capacity, and objects that are lost or corrupted.

use async_trait::async_trait;
use bytes::Bytes;
use detcd_archive::{Object, Storage, StorageError, Upload};
use madsim::time::sleep;
use sim_core::random::{Seed, Stream};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Contents and version, by path.
pub(super) type Objects = BTreeMap<String, (Bytes, u64)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    /// No latency either.
    Instant,
    Normal,
    Slow,
    /// Requests fail before or after they take effect, or take effect after they have failed.
    Flaky,
    Down,
    /// Reads of objects fail.
    WriteOnly,
}

/// The objects around one call of `delete`.
pub(super) struct Deletion {
    pub(super) at_ms: i64,
    pub(super) before: Objects,
    pub(super) after: Objects,
}

pub(super) struct State {
    pub(super) objects: Objects,
    pub(super) health: Health,
    pub(super) capacity_bytes: Option<u64>,
    pub(super) has_been_full: bool,
    pub(super) deletions: Vec<Deletion>,
    /// Directories stay when they are empty.
    chains: BTreeSet<String>,
    versions: u64,
    random: Stream,
}

impl State {
    pub(super) fn used_bytes(&self) -> u64 {
        self.objects.values().map(|(bytes, _)| bytes.len() as u64).sum()
    }

    /// Also for damage, which ignores the capacity.
    pub(super) fn replace(&mut self, path: &str, bytes: Bytes) {
        self.versions += 1;
        self.objects.insert(path.to_owned(), (bytes, self.versions));
    }

    fn note_dir(&mut self, path: &str) {
        self.chains.extend(path.split('/').nth(1).map(str::to_owned));
    }

    fn put(&mut self, path: &str, bytes: Bytes) -> Result<(), StorageError> {
        if self.capacity_bytes.is_some_and(|capacity| self.used_bytes() + bytes.len() as u64 > capacity) {
            self.has_been_full = true;
            return Err(StorageError::Full("no space left".to_owned()));
        }
        self.replace(path, bytes);
        Ok(())
    }
}

#[derive(Clone)]
pub(super) struct SimStorage(Arc<Mutex<State>>);

impl SimStorage {
    pub(super) fn new(objects: Objects, health: Health, seed: Seed) -> SimStorage {
        let mut state = State {
            objects: Objects::new(),
            health,
            capacity_bytes: None,
            has_been_full: false,
            deletions: Vec::new(),
            chains: BTreeSet::new(),
            versions: 0,
            random: seed.stream("storage"),
        };
        objects.keys().for_each(|path| state.note_dir(path));
        SimStorage(Arc::new(Mutex::new(State { objects, ..state })))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    async fn request<T: Send + 'static>(
        &self,
        effect: impl FnOnce(&mut State) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (health, delay, luck) = {
            let mut state = self.state();
            let typical_ms = if state.health == Health::Slow { 300 } else { 2 };
            (state.health, state.random.delay(Duration::from_millis(typical_ms)), state.random.index(12))
        };
        if health == Health::Instant {
            return effect(&mut self.state());
        }
        let failed = Err(StorageError::Other("injected failure".to_owned()));
        sleep(delay.min(Duration::from_secs(3))).await;
        match (health, luck) {
            (Health::Down, _) | (Health::Flaky, 0) => failed,
            (Health::Flaky, 1) => effect(&mut self.state()).and(failed),
            (Health::Flaky, 2) => {
                let storage = self.clone();
                madsim::task::spawn(async move {
                    sleep(Duration::from_millis(1500)).await;
                    _ = effect(&mut storage.state());
                });
                failed
            }
            _ => {
                let result = effect(&mut self.state());
                sleep(Duration::from_millis(1)).await;
                result
            }
        }
    }
}

#[async_trait]
impl Storage for SimStorage {
    async fn dirs(&self, dir: &str) -> Result<Vec<String>, StorageError> {
        assert_eq!(dir, "chains");
        self.request(|state| Ok(state.chains.iter().cloned().collect())).await
    }

    async fn list(&self, dir: &str, after: &str) -> Result<Vec<Object>, StorageError> {
        let (prefix, first) = (format!("{dir}/"), format!("{dir}/{after}"));
        self.request(move |state| {
            let objects = state.objects.range(first..).map_while(|(path, (bytes, version))| {
                let name = path.strip_prefix(&prefix)?.to_owned();
                Some(Object { name, size_bytes: bytes.len() as u64, version: version.to_string() })
            });
            Ok(objects.collect())
        })
        .await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes, StorageError> {
        if self.state().health == Health::WriteOnly {
            return self.request(|_| Err(StorageError::Denied("injected failure".to_owned()))).await;
        }
        let path = path.to_owned();
        self.request(move |state| {
            let (bytes, _) = state.objects.get(&path).ok_or(StorageError::NotFound)?;
            let clamp = |offset: u64| bytes.len().min(offset as usize);
            Ok(range.map_or(bytes.clone(), |range| bytes.slice(clamp(range.start)..clamp(range.end))))
        })
        .await
    }

    async fn create(&self, path: &str, bytes: Bytes) -> Result<(), StorageError> {
        let path = path.to_owned();
        self.state().note_dir(&path);
        self.request(move |state| match state.objects.contains_key(&path) {
            true => Err(StorageError::AlreadyExists),
            false => state.put(&path, bytes),
        })
        .await
    }

    async fn upload(&self, path: &str) -> Result<Box<dyn Upload>, StorageError> {
        self.request(|_| Ok(())).await?;
        let parts = Arc::new(Mutex::new(Some(BTreeMap::new())));
        Ok(Box::new(SimUpload { storage: self.clone(), path: path.to_owned(), parts }))
    }

    async fn delete(&self, paths: Vec<String>) -> Result<(), StorageError> {
        // In two requests, so that a kill can interrupt it.
        for half in paths.chunks(paths.len().div_ceil(2)).map(<[String]>::to_vec) {
            self.request(move |state| {
                let before = state.objects.clone();
                state.objects.retain(|path, _| !half.contains(path));
                state.deletions.push(Deletion {
                    at_ms: super::now_ms(),
                    before,
                    after: state.objects.clone(),
                });
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    async fn free_bytes(&self) -> Option<u64> {
        let state = self.state();
        state.capacity_bytes.map(|capacity| capacity.saturating_sub(state.used_bytes()))
    }
}

struct SimUpload {
    storage: SimStorage,
    path: String,
    /// `None` once it is completed or aborted.
    parts: Arc<Mutex<Option<BTreeMap<usize, Bytes>>>>,
}

#[async_trait]
impl Upload for SimUpload {
    async fn put_part(&self, index: usize, _: u64, bytes: Bytes) -> Result<(), StorageError> {
        let parts = Arc::clone(&self.parts);
        let store = move |_: &mut State| {
            parts.lock().unwrap().as_mut().ok_or(StorageError::NotFound)?.insert(index, bytes);
            Ok(())
        };
        self.storage.request(store).await
    }

    async fn complete(&self) -> Result<(), StorageError> {
        let (parts, path) = (Arc::clone(&self.parts), self.path.clone());
        let assemble = move |state: &mut State| {
            let parts = parts.lock().unwrap().take().ok_or(StorageError::NotFound)?;
            state.put(&path, parts.into_values().collect::<Vec<_>>().concat().into())
        };
        self.storage.request(assemble).await
    }

    async fn abort(&self) {
        self.parts.lock().unwrap().take();
    }
}
