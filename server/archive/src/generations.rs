//! Lets one location outlive a restore.
//!
//! An archive belongs to one cluster, and a restore creates another. That one is archived in the subdirectory `restored-TIME`.
//! The location itself and each such subdirectory are its *generations*.

use crate::archive::Archive;
use crate::error::Error;
use crate::plan::Target;
use crate::resume::Tail;
use crate::storage::{Object, Storage, StorageError, Upload};
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

const PREFIX: &str = "restored-";

pub(crate) struct Generation {
    pub(crate) archive: Archive,
    pub(crate) tail: Tail,
    /// The time in its name, or 0.
    created_ms: i64,
}

impl Generation {
    pub(crate) async fn read(archive: Archive, created_ms: i64) -> Result<Generation, Error> {
        Ok(Generation { tail: Tail::read(&archive).await?, archive, created_ms })
    }

    /// The time of the oldest state that it keeps.
    fn first_ms(&self) -> i64 {
        self.tail.manifests.values().flatten().next().map_or(0, |oldest| oldest.time_ms).max(self.created_ms)
    }

    fn last_ms(&self) -> i64 {
        self.tail.segment().map_or(0, |last| last.time_ms).max(self.first_ms())
    }

    fn begins_by(&self, target: Target) -> bool {
        let oldest = self.tail.manifests.values().flatten().next();
        match target {
            Target::Latest => true,
            Target::Revision(revision) => oldest.is_some_and(|oldest| oldest.revision <= revision),
            Target::TimeMs(time_ms) => oldest.is_some() && self.first_ms() <= time_ms,
        }
    }
}

impl Archive {
    /// The generation that a restore to this target uses. Fails if two clusters were archived at the same time, because either may
    /// be a trial.
    pub async fn generation_for(&self, target: Target) -> Result<Archive, Error> {
        let all = self.generations().await?;
        let Some(chosen) = all.iter().rposition(|it| it.begins_by(target)).or((!all.is_empty()).then_some(0))
        else {
            return Ok(self.clone());
        };
        let (earlier, chosen) = (&all[..chosen], &all[chosen]);
        if let Some(rival) = earlier.last().filter(|rival| rival.last_ms() > chosen.first_ms()) {
            return Err(Error::Fatal(format!(
                "{} and {} hold clusters that ran at the same time; name a subdirectory to use it, or move it away",
                rival.archive.location, chosen.archive.location
            )));
        }
        let chosen = chosen.archive.clone();
        if chosen.location != self.location {
            self.reporter.say(&format!("the cluster was restored; using {}", chosen.location));
        }
        Ok(chosen)
    }

    /// Those that hold anything, the most recently written last. Empty if the location has no such subdirectory.
    pub(crate) async fn generations(&self) -> Result<Vec<Generation>, Error> {
        let (mut found, mut unread) = (Vec::new(), vec![(self.clone(), 0)]);
        while let Some((archive, created_ms)) = unread.pop() {
            let mut names = archive.storage.dirs("").await.map_err(|error| archive.listing_failed(&error))?;
            names.sort();
            for (name, time) in names.iter().filter_map(|name| Some((name, name.strip_prefix(PREFIX)?))) {
                unread.push((archive.subdirectory(name), i64::from(time.parse::<u32>().unwrap_or(0)) * 1000));
            }
            if unread.is_empty() && archive.location == self.location {
                break;
            }
            let generation = Generation::read(archive, created_ms).await?;
            found.extend(generation.tail.newest_chain.is_some().then_some(generation));
        }
        found.sort_by_key(Generation::last_ms);
        Ok(found)
    }

    /// An empty generation that follows this one.
    pub(crate) fn generation_after(&self, newest: &Generation) -> Archive {
        let time_secs = (self.clock.wall_ms() / 1000).max(newest.last_ms() / 1000 + 1);
        self.subdirectory(&format!("{PREFIX}{time_secs}"))
    }

    fn subdirectory(&self, name: &str) -> Archive {
        Archive {
            location: format!("{}/{name}", self.location.trim_end_matches('/')),
            storage: Arc::new(Subdirectory { parent: Arc::clone(&self.storage), name: name.to_owned() }),
            ..self.clone()
        }
    }
}

struct Subdirectory {
    parent: Arc<dyn Storage>,
    name: String,
}

impl Subdirectory {
    fn path(&self, path: &str) -> String {
        format!("{}/{path}", self.name)
    }
}

#[async_trait]
impl Storage for Subdirectory {
    async fn dirs(&self, dir: &str) -> Result<Vec<String>, StorageError> {
        self.parent.dirs(&self.path(dir)).await
    }

    async fn list(&self, dir: &str, after: &str) -> Result<Vec<Object>, StorageError> {
        self.parent.list(&self.path(dir), after).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes, StorageError> {
        self.parent.get(&self.path(path), range).await
    }

    async fn create(&self, path: &str, bytes: Bytes) -> Result<(), StorageError> {
        self.parent.create(&self.path(path), bytes).await
    }

    async fn upload(&self, path: &str) -> Result<Box<dyn Upload>, StorageError> {
        self.parent.upload(&self.path(path)).await
    }

    async fn delete(&self, paths: Vec<String>) -> Result<(), StorageError> {
        self.parent.delete(paths.iter().map(|path| self.path(path)).collect()).await
    }

    async fn free_bytes(&self) -> Option<u64> {
        self.parent.free_bytes().await
    }
}
