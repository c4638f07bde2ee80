//! The archiver's background loops: snapshot uploads, audits and retention.

use super::{Archiver, Head, NextSnapshot, SNAPSHOT_RETRY_DELAY_MS, Shared};
use crate::archive::Kind;
use crate::audit::Auditor;
use crate::error::{Error, split_damage};
use crate::format::{Manifest, Position};
use crate::inventory::Inventory;
use crate::retention::{self, Room};
use crate::shortage::Shortage;
use crate::{snapshot, survey, time};
use std::convert::Infallible;
use std::mem::take;
use std::ops::RangeInclusive;

/// An audit follows this many intervals after the previous one, within these bounds.
const INTERVALS_PER_AUDIT: i64 = 10;
const AUDIT_INTERVALS_MS: RangeInclusive<i64> = 1000..=30_000;
/// Free space is cheap to ask for, and can run out quickly.
const SPACE_INTERVAL_MS: i64 = 1000;
/// The smallest that S3 allows.
const PART_BYTES_MIN: u64 = 5 << 20;

impl Archiver {
    /// Returns only if the archive has no snapshot, and the storage does not take one.
    pub(super) async fn upload_snapshots(&self) -> Error {
        let mut part_bytes = self.settings.part_bytes;
        loop {
            self.wake_snapshots.notified().await;
            let (connection, position) = {
                let mut shared = self.shared();
                match (shared.snapshot_request.take(), &shared.next_snapshot) {
                    (Some(connection), NextSnapshot::Uploading(position)) => (connection, *position),
                    _ => continue,
                }
            };
            let format = (self.settings.recipients.as_ref(), part_bytes);
            let mut size_bytes = 0;
            let uploaded = async {
                self.look_for_rival(position).await?;
                // This check saves an upload while reads fail. The next one keeps two identities from getting manifests.
                self.check_identity().await?;
                let manifest =
                    snapshot::upload(&self.archive, &*connection, position, format, &mut size_bytes).await?;
                self.check_identity().await.map(|()| manifest)
            };
            let uploaded = uploaded.await;
            let is_unsupported = matches!(uploaded, Err(Error::Unsupported(_)));
            let adapts = is_unsupported && part_bytes > PART_BYTES_MIN;
            if adapts {
                part_bytes = PART_BYTES_MIN;
            }
            if let Err(error) = &uploaded {
                if is_unsupported && !adapts && self.shared().base.is_none() {
                    return Error::Fatal(format!(
                        "the storage does not take a snapshot of {size_bytes} bytes: {error}; the service, and any proxy \
                         in front of it, must allow multipart uploads and requests of {} MiB",
                        (PART_BYTES_MIN >> 20) + 1
                    ));
                }
                self.report(&format!("the snapshot failed: {error}; retrying"));
            }
            let mut shared = self.shared();
            if !matches!(shared.next_snapshot, NextSnapshot::Uploading(wanted) if wanted == position) {
                continue;
            }
            // Storage that damages each snapshot must not keep the cluster busy with new ones.
            let replaces_damage = shared.base.is_none() && shared.damaged.is_some();
            shared.snapshot_not_before_ms = (uploaded.is_err() && !adapts || replaces_damage)
                .then(|| self.now_ms() + SNAPSHOT_RETRY_DELAY_MS);
            match uploaded {
                Ok(_) => shared.snapshot_shortage = Shortage::default(),
                Err(Error::Full(_)) => {
                    shared.snapshot_shortage.rejected(size_bytes);
                    shared.wants_room = true;
                }
                Err(_) => {}
            }
            shared.next_snapshot = uploaded.map_or(NextSnapshot::None, NextSnapshot::Uploaded);
            self.wake_log.notify_one();
            self.wake_maintenance.notify_one();
        }
    }

    pub(super) async fn audit(&self) -> Infallible {
        let (min_ms, max_ms) = AUDIT_INTERVALS_MS.into_inner();
        let interval_ms = (INTERVALS_PER_AUDIT * self.settings.interval_ms).clamp(min_ms, max_ms);
        let mut auditor = Auditor::default();
        loop {
            self.wait(&self.wake_audit, interval_ms).await;
            let Some((base, head)) = self.base_and_head() else { continue };
            let audited = async {
                self.look_for_rival(head.position).await?;
                auditor.audit(&self.archive, &base, head.position).await
            };
            let audited = audited.await;
            self.shared().is_audit_failing = matches!(audited, Err(Error::Transient(_) | Error::Fatal(_)));
            match audited {
                Ok(false) => {}
                Ok(true) => {
                    self.shared().wants_read_back = true;
                    self.wake_maintenance.notify_one();
                }
                Err(Error::Damaged(_, problem)) => self.reject_base(&base, &problem),
                Err(error) => self.report_retry(&error),
            }
        }
    }

    fn base_and_head(&self) -> Option<(Manifest, Head)> {
        let shared = self.shared();
        shared.base.clone().zip(shared.head)
    }

    /// Two archivers normally collide on a segment. They do not if one has paused while the other's segments have expired.
    async fn look_for_rival(&self, head: Position) -> Result<(), Error> {
        let mut newest = self.archive.list(Kind::Segment, head).await?.into_keys().next_back();
        for chain in self.archive.chains().await?.into_iter().filter(|chain| *chain > head.chain) {
            let listed = self.archive.list(Kind::Segment, Position { chain, number: 0 }).await?;
            newest = newest.max(listed.into_keys().next_back());
        }
        if let Some(newest) = newest
            && let Ok((segment, _)) = split_damage(self.archive.segment(newest).await)?
            && segment.writer_id != self.settings.writer_id
            && let mut shared = self.shared()
            && shared.head.is_some_and(|head| head.position <= newest)
        {
            shared.has_rival = true;
            return Err(self.archive.conflict());
        }
        Ok(())
    }

    /// If an archive is deleted under its archiver, a second one can begin it again, under another identity.
    async fn check_identity(&self) -> Result<(), Error> {
        let (found, mut shared) = (self.archive.identity().await?, self.shared());
        if found.zip(shared.head).is_some_and(|(found, head)| found != head.identity) {
            shared.has_rival = true;
            return Err(self.archive.conflict());
        }
        Ok(())
    }

    pub(super) async fn maintain(&self) -> Infallible {
        let mut free_after_snapshot: Option<(Position, u64)> = None;
        loop {
            self.wait(&self.wake_maintenance, SPACE_INTERVAL_MS).await;
            // Nothing is deleted before the cluster is known to be the archive's.
            let Some(head) = self.shared().head else { continue };
            let wants_trim = take(&mut self.shared().wants_trim);
            let wants_room = take(&mut self.shared().wants_room);
            let freed = async {
                let has_trimmed = (wants_trim || wants_room) && self.trim(head).await?;
                if wants_room && (has_trimmed || self.make_room().await?) {
                    self.shared().snapshot_not_before_ms = None;
                    self.wake_log.notify_one();
                }
                self.watch_space(&mut free_after_snapshot).await
            };
            if let Err(error) = freed.await {
                // Each attempt reads a snapshot, so a storage that rejects deletions must not cause many.
                self.report(&format!("retention stopped: {error}; retrying after the next snapshot"));
                if wants_room {
                    self.archive.clock.sleep(SNAPSHOT_RETRY_DELAY_MS).await;
                }
            }
            self.read_back().await;
        }
    }

    async fn read_back(&self) {
        let wants_read_back = take(&mut self.shared().wants_read_back);
        let Some((base, _)) = self.base_and_head().filter(|_| wants_read_back) else { return };
        let read = snapshot::download(&self.archive, &base, std::io::sink()).await;
        self.shared().is_read_back_failing = matches!(read, Err(Error::Transient(_)));
        match read {
            Ok(()) => {}
            Err(Error::Damaged(_, problem)) => self.reject_base(&base, &problem),
            Err(error) => {
                self.report_retry(&error);
                self.shared().wants_read_back = true;
            }
        }
    }

    /// Returns whether it deleted anything. It also reports missing objects that the audit does not cover.
    async fn trim(&self, head: Head) -> Result<bool, Error> {
        let inventory = Inventory::take(&self.archive).await?;
        let (_, problems) = survey::find_spans(&self.archive, &inventory).await?;
        if let Some((_, problem)) = problems.first() {
            self.report(&format!("{problem}; `detcd backup list` shows what can be restored"));
        }
        let Some(retention) = head.retention else { return Ok(false) };
        let count = retention::trim(&self.archive, &inventory, retention, head.elapsed_ms).await?;
        if count > 0 {
            self.say(&format!("deleted {count} expired objects"));
        }
        Ok(count > 0)
    }

    /// Returns whether it deleted anything.
    async fn make_room(&self) -> Result<bool, Error> {
        let (head, pending) = {
            let shared = self.shared();
            let pending = match &shared.next_snapshot {
                NextSnapshot::None => None,
                NextSnapshot::Uploading(position) => Some(*position),
                NextSnapshot::Uploaded(manifest) => Some(manifest.position),
            };
            (shared.head.map(|head| head.position), pending)
        };
        let is_abandoned = |position| Some(position) < head && Some(position) != pending;
        let (location, inventory) = (&self.archive.location, Inventory::take(&self.archive).await?);
        let may_evict = {
            let Shared { log_shortage, snapshot_shortage, .. } = &mut *self.shared();
            log_shortage.needs_room(inventory.size_bytes())
                | snapshot_shortage.needs_room(inventory.size_bytes())
        };
        match retention::make_room(&self.archive, &inventory, is_abandoned, may_evict).await? {
            Room::Garbage => {}
            Room::Evicted(first) => {
                self.shared().status.evictions += 1;
                let (revision, time) = (first.revision, time::format(first.time_ms));
                self.say(&format!(
                    "warning: archive {location} is full, so its oldest backups were deleted early; it now begins with \
                     revision {revision} at {time}; add space, or shorten the retention"
                ));
            }
            Room::Enough => {
                self.report(&format!(
                    "archive {location} is still full, although as much was deleted as the rejected write needs; nothing \
                     more is deleted early; add space, or wait until the storage has recounted its usage"
                ));
                return Ok(false);
            }
            Room::Exhausted => {
                self.report(&format!(
                    "archive {location} is full, and holds only the last snapshot and its log; add space"
                ));
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The log of the only snapshot cannot be deleted, so another snapshot is due once that log has taken a third of the space
    /// that a snapshot does not need. `baseline` is the free space when the newest snapshot was first seen.
    async fn watch_space(&self, baseline: &mut Option<(Position, u64)>) -> Result<(), Error> {
        let Some((base, _)) = self.base_and_head() else { return Ok(()) };
        let Some(free_bytes) = self.archive.storage.free_bytes().await else { return Ok(()) };
        let before = baseline.filter(|(position, _)| *position == base.position);
        let before_bytes = before.map_or(free_bytes, |(_, before_bytes)| before_bytes.max(free_bytes));
        *baseline = Some((base.position, before_bytes));
        let spare_bytes = before_bytes.saturating_sub(base.snapshot_bytes);
        if before_bytes - free_bytes > spare_bytes / 3 && spare_bytes > 0 {
            let is_only = self.archive.list_all(Kind::Manifest).await?.len() == 1;
            let mut shared = self.shared();
            shared.is_space_low =
                is_only && shared.base.as_ref().is_some_and(|now| now.position == base.position);
        }
        Ok(())
    }
}
