//! Decides what an archive keeps, and deletes the rest.

use crate::archive::{Archive, Kind};
use crate::error::{Error, split_damage};
use crate::format::{Manifest, Position, Retention};
use crate::inventory::Inventory;
use crate::log_reader::LogReader;
use crate::resume::Tail;
use crate::{snapshot, time};

const DEFAULT_PERIOD_MS: i64 = 24 * 3_600_000;
/// The times just after an undated snapshot are restored from the last dated sample before it.
const UNDATED_MARGIN_MS: i64 = 10_000;

/// What the command line says about retention. An absent value leaves the archive's setting unchanged.
#[derive(Clone, Copy, Debug, Default)]
pub struct RetentionFlags {
    /// `--retention`.
    pub period_ms: Option<i64>,
    /// `--retention-count`.
    pub snapshots: Option<u32>,
    /// `--shorten-retention`.
    pub may_shorten: bool,
}

impl Retention {
    /// Whether a snapshot is from before the period.
    fn begins_after(self, manifest: &Manifest, elapsed_ms: i64) -> bool {
        let margin_ms = if manifest.is_undated && self.period_ms > 0 { UNDATED_MARGIN_MS } else { 0 };
        elapsed_ms - manifest.elapsed_ms >= self.period_ms + margin_ms
    }

    pub(crate) fn describe(self) -> String {
        match (self.period_ms, self.snapshots) {
            (period_ms, 0) => time::format_span(period_ms),
            (0, snapshots) => format!("{snapshots} snapshots"),
            (period_ms, snapshots) => {
                format!("{} and at least {snapshots} snapshots", time::format_span(period_ms))
            }
        }
    }
}

impl RetentionFlags {
    /// The retention to apply, and a warning if it is not the requested one. `None` keeps everything.
    pub(crate) fn resolve(self, tail: &Tail) -> (Option<Retention>, Option<String>) {
        let manifests: Vec<&Manifest> = tail.manifests.values().flatten().collect();
        let stored = tail.segment().and_then(|last| last.retention);
        match stored.or(manifests.last().and_then(|newest| newest.retention)) {
            Some(stored) => self.change(stored),
            None => self.adopt(&manifests),
        }
    }

    /// For an empty archive that keeps what this one would.
    pub(crate) fn continuing(self, tail: &Tail) -> RetentionFlags {
        let (retention, _) = self.resolve(tail);
        retention.map_or(self, |it| RetentionFlags {
            period_ms: Some(it.period_ms),
            snapshots: Some(it.snapshots),
            ..self
        })
    }

    fn change(self, stored: Retention) -> (Option<Retention>, Option<String>) {
        let (period_ms, snapshots) =
            (self.period_ms.unwrap_or(stored.period_ms), self.snapshots.unwrap_or(stored.snapshots));
        let asked = Retention { period_ms, snapshots };
        let longer = Retention {
            period_ms: period_ms.max(stored.period_ms),
            snapshots: snapshots.max(stored.snapshots),
        };
        if self.may_shorten || asked == longer {
            return (Some(asked), None);
        }
        let (longer_text, asked_text) = (longer.describe(), asked.describe());
        (
            Some(longer),
            Some(format!(
                "the archive keeps {longer_text}; add --shorten-retention to keep only {asked_text}"
            )),
        )
    }

    /// For a new archive, or one of format 1, which does not store its retention. That was longer than the requested one if
    /// the archive holds a snapshot that the requested one would already have deleted.
    fn adopt(self, manifests: &[&Manifest]) -> (Option<Retention>, Option<String>) {
        let snapshots = self.snapshots.unwrap_or(0);
        let period_ms = self.period_ms.unwrap_or(if snapshots > 0 { 0 } else { DEFAULT_PERIOD_MS });
        let asked = Retention { period_ms, snapshots };
        // An archiver that stopped right after a snapshot had not yet trimmed for it.
        let trimmed = &manifests[..manifests.len().saturating_sub(1)];
        let was_longer =
            trimmed.last().is_some_and(|last| expired_count(trimmed, asked, last.elapsed_ms) > 0);
        if self.may_shorten || !was_longer {
            return (Some(asked), None);
        }
        let warning = format!(
            "the archive holds more than {}, so nothing will expire; set --retention to its period, or add \
             --shorten-retention",
            asked.describe()
        );
        (None, Some(warning))
    }
}

/// How many of the oldest snapshots are not needed. The period needs the newest snapshot from before its start.
fn expired_count(snapshots: &[&Manifest], retention: Retention, elapsed_ms: i64) -> usize {
    let before_period = snapshots.iter().take_while(|manifest| retention.begins_after(manifest, elapsed_ms));
    let by_count = snapshots.len().saturating_sub(retention.snapshots as usize);
    before_period.count().saturating_sub(1).min(by_count)
}

/// Whether a snapshot can replace all older ones. They would need the same later segments.
async fn is_intact(archive: &Archive, manifest: &Manifest) -> Result<bool, Error> {
    let read = async {
        LogReader::until(archive, manifest, manifest.ready_number).read_to_end(drop).await?;
        snapshot::download(archive, manifest, std::io::sink()).await
    };
    let damage = split_damage(read.await)?.err();
    if let Some((_, problem)) = &damage {
        archive.reporter.say(&format!("warning: {problem}; retention does not rely on that snapshot"));
    }
    Ok(damage.is_none())
}

/// Deletes the objects before `first_kept`, and the snapshots without a manifest for which `is_abandoned`. Returns their number.
async fn delete(
    archive: &Archive,
    inventory: &Inventory,
    first_kept: Position,
    is_abandoned: impl Fn(Position) -> bool,
) -> Result<usize, Error> {
    let manifests: Vec<_> = inventory.manifests.range(..first_kept).map(|(position, _)| *position).collect();
    let segments: Vec<_> = inventory.segments.range(..first_kept).map(|(position, _)| *position).collect();
    let is_orphan = |position| !inventory.manifests.contains_key(&position) && is_abandoned(position);
    let snapshots: Vec<_> =
        inventory.snapshots.keys().copied().filter(|at| *at < first_kept || is_orphan(*at)).collect();
    let count = manifests.len() + snapshots.len() + segments.len();
    // Manifests go first, so that an interruption leaves none whose objects are missing.
    archive.delete(Kind::Manifest, manifests).await?;
    archive.delete(Kind::Snapshot, snapshots).await?;
    archive.delete(Kind::Segment, segments).await?;
    Ok(count)
}

/// Deletes what has expired, once it has read back the oldest snapshot that stays. Returns the number of deleted objects.
pub(crate) async fn trim(
    archive: &Archive,
    inventory: &Inventory,
    retention: Retention,
    elapsed_ms: i64,
) -> Result<usize, Error> {
    let usable = inventory.usable();
    if usable.is_empty() {
        return Ok(0);
    }
    let is_old = |manifest: &Manifest| retention.begins_after(manifest, elapsed_ms);
    let mut first_kept = Position::default();
    for manifest in usable[..=expired_count(&usable, retention, elapsed_ms)].iter().rev() {
        let has_older = inventory.segments.range(..manifest.position).next().is_some()
            || inventory.snapshots.range(..manifest.position).next().is_some()
            || inventory.manifests.range(..manifest.position).next().is_some();
        if has_older && is_old(manifest) && is_intact(archive, manifest).await? {
            first_kept = manifest.position;
            break;
        }
    }
    // A snapshot without a manifest expires with its neighbors, because a slow archiver may still write the manifest.
    delete(archive, inventory, first_kept, |_| false).await
}

/// The outcome of `make_room`.
pub(crate) enum Room {
    /// Objects that no restore could use were deleted.
    Garbage,
    /// The archive now begins with this snapshot.
    Evicted(Box<Manifest>),
    /// There was no garbage, and nothing else may be deleted.
    Enough,
    /// Only one intact snapshot is left.
    Exhausted,
}

/// Frees some space; with `may_evict`, regardless of the retention. It never deletes the last intact snapshot or its log. `is_abandoned` says
/// whether an upload is no longer waiting for its manifest.
pub(crate) async fn make_room(
    archive: &Archive,
    inventory: &Inventory,
    is_abandoned: impl Fn(Position) -> bool,
    may_evict: bool,
) -> Result<Room, Error> {
    let oldest = inventory.manifests.keys().next().copied().unwrap_or_default();
    if delete(archive, inventory, oldest, &is_abandoned).await? > 0 {
        return Ok(Room::Garbage);
    } else if !may_evict {
        return Ok(Room::Enough);
    }
    for manifest in inventory.usable().into_iter().filter(|manifest| manifest.position > oldest) {
        if is_intact(archive, manifest).await? {
            delete(archive, inventory, manifest.position, &is_abandoned).await?;
            return Ok(Room::Evicted(Box::new(manifest.clone())));
        }
    }
    Ok(Room::Exhausted)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    /// For an archive with hourly snapshots. Periods are in hours.
    fn resolve(
        stored: Option<(i64, u32)>,
        hours: i64,
        flags: (Option<i64>, Option<u32>, bool),
    ) -> Option<(i64, u32)> {
        let retention = stored.map(|(hours, snapshots)| Retention { period_ms: hours * HOUR_MS, snapshots });
        let manifest = |hour: i64| {
            let position = Position { chain: 1, number: hour.unsigned_abs() };
            (
                position,
                Ok(Manifest { position, elapsed_ms: hour * HOUR_MS, retention, ..Manifest::default() }),
            )
        };
        let tail = Tail {
            manifests: (0..hours).map(manifest).collect(),
            newest_chain: None,
            end: None,
            last: None,
            damage: None,
        };
        let (period_ms, snapshots, may_shorten) = (flags.0.map(|hours| hours * HOUR_MS), flags.1, flags.2);
        let (retention, _) = RetentionFlags { period_ms, snapshots, may_shorten }.resolve(&tail);
        retention.map(|retention| (retention.period_ms / HOUR_MS, retention.snapshots))
    }

    #[test]
    fn stored_retention_is_shortened_only_by_flag() {
        assert_eq!(resolve(None, 0, (None, None, false)), Some((24, 0)));
        assert_eq!(resolve(None, 0, (None, Some(3), false)), Some((0, 3)));
        assert_eq!(resolve(Some((168, 5)), 1, (None, None, true)), Some((168, 5)));
        assert_eq!(resolve(Some((168, 5)), 1, (Some(1), Some(9), false)), Some((168, 9)));
        assert_eq!(resolve(Some((168, 5)), 1, (Some(200), Some(1), false)), Some((200, 5)));
        assert_eq!(resolve(Some((168, 5)), 1, (Some(1), Some(0), true)), Some((1, 0)));
    }

    #[test]
    fn format_1_archive_retains_existing_backups() {
        assert_eq!(resolve(None, 26, (None, None, false)), Some((24, 0)));
        assert_eq!(resolve(None, 27, (None, None, false)), None);
        assert_eq!(resolve(None, 169, (Some(48), None, false)), None);
        assert_eq!(resolve(None, 169, (Some(168), None, false)), Some((168, 0)));
        assert_eq!(resolve(None, 169, (Some(48), None, true)), Some((48, 0)));
    }
}
