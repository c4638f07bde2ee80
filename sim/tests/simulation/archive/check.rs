//! The promises of an archive, checked against the cluster's history.

use super::storage::{Deletion, Objects};
use super::world::{Fault, INTERVAL_MS, POLL_MS, World};
use super::{EPOCH_MS, now_ms, sleep_ms};
use detcd_archive::{Archive, Error, Rebuilt, Scratch, Target, rebuild, survey};
use detcd_engine::bbolt::Reader;
use sim_core::check::backups;
use sim_core::check::reference_history::ReferenceHistory;
use sim_core::saved_file::SavedFile;
use std::io::{self, Cursor};
use std::sync::Arc;

/// What a restore by time may omit, according to docs/backup.md.
const OMITTED_MS_MAX: i64 = INTERVAL_MS + 5000;

pub(super) struct Memory;

impl Scratch for Memory {
    type Working = Cursor<Vec<u8>>;
    type Output = Cursor<Vec<u8>>;

    fn working(&self) -> io::Result<Self::Working> {
        Ok(Cursor::default())
    }

    fn output(&self) -> io::Result<Self::Output> {
        Ok(Cursor::default())
    }
}

/// A restore that succeeded.
pub(super) struct Restore {
    pub(super) target: Target,
    at_ms: i64,
    pub(super) revision: i64,
    pub(super) file: SavedFile,
}

pub(super) async fn restore(archive: &Archive, target: Target) -> Result<Restore, Error> {
    let (at_ms, Rebuilt { file, revision, .. }) = (now_ms(), rebuild(archive, target, &Memory).await?);
    Ok(Restore { target, at_ms, revision, file: SavedFile { revision_before: 1, bytes: file.into_inner() } })
}

impl Restore {
    /// Success means the requested state.
    pub(super) fn check(&self, world: &World, reference: &ReferenceHistory) {
        let Restore { target, at_ms, revision, file } = self;
        let what = format!("a restore of {target:?} at {at_ms} gave revision {revision}");
        assert_eq!(backups::check(file, reference), Ok(*revision), "{what}");
        match *target {
            Target::Latest => {}
            Target::Revision(wanted) => assert_eq!(*revision, wanted, "{what}"),
            Target::TimeMs(time_ms) => {
                let (earliest_ms, latest_ms) = (time_ms - EPOCH_MS - OMITTED_MS_MAX, time_ms - EPOCH_MS);
                let revisions = world.revision_before(earliest_ms)..=world.revision_by(latest_ms);
                assert!(revisions.contains(revision), "{what}, not one of {revisions:?}");
                assert!(latest_ms <= now_ms(), "{what}, which is in the future");
                let users = &world.state().users;
                let least =
                    users.iter().filter(|(_, acked_ms)| acked_ms.is_some_and(|ms| ms < earliest_ms)).count();
                let counts = least..=users.iter().filter(|(sent_ms, _)| *sent_ms <= latest_ms).count();
                assert!(
                    counts.contains(&self.users_added()),
                    "{what} with {} users, not {counts:?}",
                    self.users_added()
                );
            }
        }
    }

    fn users_added(&self) -> usize {
        let ((pages, _), mut count) = (self.file.parts(), 0);
        let mut reader = Reader::open(pages, pages.len() as u64).unwrap();
        let (_, users) =
            reader.buckets().unwrap().into_iter().find(|(name, _)| name == b"authUsers").unwrap();
        let mut visit = |name: &[u8], _: &[u8]| {
            count = String::from_utf8_lossy(name).parse::<usize>().unwrap() + 1;
            Ok(())
        };
        reader.walk(&users, &mut visit).unwrap();
        count
    }
}

/// Restores random targets and surveys the archive while it changes.
pub(super) async fn operate(world: Arc<World>) -> Vec<Restore> {
    let (mut random, mut restores) = (world.seed.stream("operator"), Vec::new());
    let archive = world.open(world.storage.clone());
    while !world.phase.is_quiet() {
        sleep_ms(random.within(0..3000) as i64).await;
        let ago_ms = random.pick(&[3000, 10_000, 30_000]);
        let time_ms = now_ms() - random.within(0..ago_ms) as i64;
        let target = match random.index(8) {
            0 => Target::Latest,
            1 | 2 => Target::Revision(world.revision_by(time_ms)),
            3 => {
                let problems = survey(&archive, true).await.map(|survey| survey.problems).unwrap_or_default();
                let is_false =
                    |problem: &&String| !problem.contains("no complete snapshot after its last gap");
                let problem =
                    problems.iter().find(is_false).filter(|_| world.state().damaged_at_ms.is_empty());
                assert_eq!(problem, None, "verify reports damage in an intact archive");
                continue;
            }
            4 => Target::TimeMs(EPOCH_MS + time_ms + random.pick(&[20_000, 86_400_000, -86_400_000])),
            _ => Target::TimeMs(EPOCH_MS + time_ms),
        };
        restores.extend(restore(&archive, target).await);
    }
    restores
}

/// The age metric means that this state can be restored, and a restore without a target never settles for an older one.
/// Returns how often a claim was checked.
pub(super) async fn audit_claims(world: Arc<World>) -> usize {
    let (mut count, mut claimed) = (0, 0);
    while !world.phase.is_quiet() {
        sleep_ms(700).await;
        let objects = world.storage.state().objects.clone();
        let (claims, is_suspect, is_damaged) = {
            let state = world.state();
            let claims: Vec<_> =
                state.processes.iter().filter_map(|process| process.archiver.status().restorable).collect();
            (claims, now_ms() < state.suspect_until_ms, !state.damaged_at_ms.is_empty())
        };
        let newest_chain = objects.keys().next_back().map(|path| path[.."chains/000000".len()].to_owned());
        let has_snapshot =
            |chain: &String| objects.keys().any(|path| path.starts_with(chain) && path.ends_with("manifest"));
        let is_after_gap = newest_chain.is_some_and(|chain| !has_snapshot(&chain));
        let restored = restore(&world.frozen(objects), Target::Latest).await.map(|restore| restore.revision);
        assert!(
            !is_after_gap || restored.is_err(),
            "the newest chain has no snapshot, but a restore gave {restored:?}"
        );
        for (revision, at_ms) in claims {
            assert!(
                revision >= world.revision_before(at_ms),
                "revision {revision} was not current at {at_ms}"
            );
            let is_true = restored.as_ref().is_ok_and(|restored| *restored >= revision);
            assert!(
                is_true || is_suspect,
                "the metrics claim revision {revision}, but a restore gave {restored:?}"
            );
            (count, claimed) = (count + usize::from(!is_suspect), claimed.max(revision));
        }
        // Lost segments at the end cannot be told from an archiver that stopped earlier.
        let is_older = restored.as_ref().is_ok_and(|restored| *restored < claimed);
        assert!(is_damaged || !is_older, "revision {claimed} was archived, but a restore gave {restored:?}");
    }
    count
}

/// A deletion never removes what the retention needs. To make room, it may remove all but the newest state.
pub(super) async fn check_deletion(
    world: &World,
    Deletion { at_ms, before, after }: Deletion,
    may_evict: bool,
) {
    // What was read back may have been damaged before the deletion.
    let window_ms =
        if world.faults.iter().any(|fault| matches!(fault, Fault::Storage(_))) { 30_000 } else { 1000 };
    let damaged_at_ms = world.state().damaged_at_ms.iter().copied().rfind(|damaged_ms| *damaged_ms <= at_ms);
    if damaged_at_ms.is_some_and(|damaged_ms| at_ms - damaged_ms <= window_ms) {
        return;
    }
    let period_start_ms = at_ms - world.retention.period_ms.unwrap() + POLL_MS;
    // Samples are dated by the later of two clocks that nearly agree.
    let skew_ms = if world.has_had(&[Fault::OwnClock, Fault::MemberClock]) { 2500 } else { 0 };
    let count = |objects: &Objects| objects.keys().filter(|path| path.ends_with("manifest")).count();
    let least = count(&before).min(world.retention.snapshots.unwrap_or(1) as usize);
    assert!(
        may_evict || damaged_at_ms.is_some() || count(&after) >= least,
        "the deletion at {at_ms} left {} snapshots",
        count(&after)
    );
    let (before, after) = (world.frozen(before), world.frozen(after));
    let targets = [
        Target::Latest,
        Target::Revision(world.revision_by(period_start_ms)),
        Target::TimeMs(EPOCH_MS + period_start_ms + skew_ms),
    ];
    for target in targets.into_iter().take(if may_evict { 1 } else { 3 }) {
        if let Err(error) = restore(&after, target).await {
            // A time is covered only by a sample shortly before it.
            let is_covered = |sampled_ms: Option<i64>| match (target, sampled_ms) {
                (Target::TimeMs(time_ms), Some(sampled_ms)) => time_ms - sampled_ms <= OMITTED_MS_MAX,
                _ => true,
            };
            let was_restorable =
                rebuild(&before, target, &Memory).await.is_ok_and(|rebuilt| is_covered(rebuilt.time_ms));
            assert!(!was_restorable, "the deletion at {at_ms} removed {target:?}: {error}");
        }
    }
}
