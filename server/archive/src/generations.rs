//! Lets one location outlive a restore.
//!
//! An archive belongs to one cluster, and a restore creates another. That one is archived in the subdirectory `restored-TIME`.
//! The location itself and each such subdirectory are its *generations*.

use crate::archive::Archive;
use crate::error::Error;
use crate::plan::Target;
use crate::resume::Tail;
use crate::storage::{Object, Storage, StorageError, Upload};
use crate::time;
use async_trait::async_trait;
use bytes::Bytes;
use detcd_engine::survivor::revision_jump;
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
        let oldest = self.tail.manifests.values().flatten().next();
        oldest.map(|oldest| oldest.time_ms).filter(|time_ms| *time_ms > 0).unwrap_or(self.created_ms)
    }

    /// A name is later than all that was archived before it, even if the clock has gone back.
    fn order_ms(&self) -> i64 {
        self.last_ms().max(self.created_ms)
    }

    fn last_ms(&self) -> i64 {
        self.tail.segment().map_or(0, |last| last.time_ms).max(self.first_ms())
    }

    /// Whether it was still written after one that ends later had begun.
    pub(crate) fn overlaps(&self, later: &Generation) -> bool {
        self.last_ms() > later.first_ms()
    }

    /// Whether a cluster that has this revision was created by `detcd recover` after this one's last sample. That command advances
    /// the revision to a counter of the time.
    pub(crate) fn precedes_recovery(&self, revision: i64) -> bool {
        self.tail.segment().is_some_and(|last| {
            // Earlier releases advance the counter only once per second.
            let counter = revision_jump(0, (last.time_ms / 1000 * 1000).cast_unsigned()).cast_signed();
            last.time_ms > 0 && revision >= counter && revision > last.last_revision()
        })
    }

    /// The oldest and the newest revision that it has.
    fn revisions(&self) -> (i64, i64) {
        let last = self.tail.segment().map_or(0, |last| last.last_revision());
        (self.tail.manifests.values().flatten().next().map_or(last, |oldest| oldest.revision), last)
    }

    fn describe(&self) -> String {
        let ((first, last), [from, to]) =
            (self.revisions(), [self.first_ms(), self.last_ms()].map(time::format));
        format!("{}, with revisions {first} to {last}, from {from} to {to}", self.archive.location)
    }

    fn reaches(&self, target: Target) -> bool {
        match target {
            Target::Revision(revision) => revision <= self.revisions().1,
            // A time after the end of a cluster is an error, and must not select an earlier cluster.
            Target::Latest | Target::TimeMs(_) => true,
        }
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
    /// be a trial. With a `fingerprint`, only those count that list that data directory.
    pub async fn generation_for(&self, target: Target, fingerprint: Option<u64>) -> Result<Archive, Error> {
        let mut all = self.generations().await?;
        let count = all.len();
        all.retain(|it| fingerprint.is_none_or(|fingerprint| it.tail.lists_member(fingerprint)));
        let has_target = |it: &Generation| it.begins_by(target) && it.reaches(target);
        let chosen =
            all.iter().rposition(has_target).or_else(|| all.iter().rposition(|it| it.begins_by(target)));
        let Some((chosen, earlier)) = all[..all.len().min(chosen.unwrap_or(0) + 1)].split_last() else {
            return Ok(self.clone());
        };
        if let Some(rival) = earlier.iter().rfind(|it| has_target(it) && it.overlaps(chosen)) {
            return Err(Error::Fatal(format!(
                "{} and {} hold clusters that were archived at the same time; to use a subdirectory, name it; otherwise move it away",
                rival.archive.location, chosen.archive.location
            )));
        }
        // After a restore without a jump, the later cluster has had this revision too, before its first snapshot.
        let shares_revision = |it: &&Generation| {
            matches!(target, Target::Revision(_))
                && it.reaches(target)
                && !chosen.precedes_recovery(it.revisions().0)
        };
        if let Some(later) = all[earlier.len() + 1..].iter().find(shares_revision) {
            return Err(Error::Fatal(format!(
                "the newer cluster in {} can be restored only from revision {}, and the same revisions of {} are another history; \
                 to restore that one, use --to-time",
                later.archive.location,
                later.revisions().0,
                chosen.archive.location
            )));
        }
        self.reporter.say(&format!("the archive holds {count} clusters; using {}", chosen.describe()));
        Ok(chosen.archive.clone())
    }

    /// Prints the clusters before the newest one.
    pub async fn list_earlier_generations(&self) -> Result<(), Error> {
        for generation in self.generations().await?.iter().rev().skip(1) {
            self.reporter.say(&format!("an earlier cluster is in {}", generation.describe()));
        }
        Ok(())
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
            if generation.tail.newest_chain.is_some() {
                found.push(generation);
            } else if generation.archive.location != self.location {
                let location = generation.archive.location;
                self.reporter.say(&format!(
                    "warning: {location} holds nothing, so the writes of its cluster cannot be restored"
                ));
            }
        }
        found.sort_by_key(Generation::order_ms);
        Ok(found)
    }

    /// An empty generation that follows this one.
    pub(crate) fn generation_after(&self, newest: &Generation) -> Archive {
        let time_secs = (self.clock.wall_ms() / 1000).max(newest.order_ms() / 1000 + 1);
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
