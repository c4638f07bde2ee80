//! Opens a stopped member's data directory for `detcd recover`. The disk is closed afterwards.

use super::initialize::{Opening, lock, wal_config};
use super::open::open;
use super::read_files::read_files;
use super::refetch::Refetch;
use super::{Deps, StartError, survivor};
use crate::disk::Disk;
use crate::disk::overlay::Overlay;
use crate::observation::diagnostics::{UNKNOWN_CALLER, UNKNOWN_REQUEST};
use crate::peer::pb::fetch_request::Wanted;
use crate::peer::pb::{Done, FetchResponse};
use crate::repair::Peers;
use crate::storage::data_dir::{DataDir, Meta, fingerprint};
use crate::storage::value_store::ValueStore;
use crate::storage::{inventory, snapshot_file};
use crate::url::Url;
use detcd_engine::cluster::start::Defect;
use detcd_engine::config::Config;
use detcd_engine::history::{History, Relation};
use detcd_engine::ids::MemberId;
use detcd_engine::membership::{InitialCluster, Member};
use detcd_engine::snapshot::meta_of;
use detcd_engine::state::State;
use detcd_engine::storage::Limits;
use futures_util::future::{LocalBoxFuture, join_all};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The configuration of a stopped member.
#[derive(Clone, Debug)]
pub struct Target {
    pub engine: Config,
    pub data_dir: PathBuf,
    pub wal_dir: Option<PathBuf>,
    pub wal_segment_bytes: u64,
    /// This member's peer URLs, as `--initial-cluster` lists them.
    pub peer_urls: Vec<String>,
    pub advertised_urls: Vec<Url>,
    /// The peer URLs of the other members in `--initial-cluster`.
    pub other_urls: Vec<Url>,
}

/// How a running member's history relates to a stopped one's.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    /// The running member lacks this entry, which may have been acknowledged.
    Lacks(u64),
    Complete,
    /// The running member runs a release before 0.1.2 or has an empty log, or the histories lack the epoch IDs
    /// that would decide.
    Unknown,
    /// The running member has never known this one, or knows it by another directory.
    Rejected,
    Failed(String),
}

impl Comparison {
    fn of(own: &History, theirs: &History) -> Comparison {
        let (relation, their_end) = (own.compare(theirs), theirs.last_index());
        // An empty log is a prefix of any history. A joining member has one until it receives a snapshot.
        if their_end <= 1 {
            return Comparison::Unknown;
        }
        // A log that ends before a recovery belongs to the history that the recovery abandoned.
        let is_abandoned = own.was_chosen_after(their_end);
        match relation.fork_index().or(is_abandoned.then_some(their_end + 1)) {
            Some(index) => Comparison::Lacks(index),
            None if relation == Relation::Prefix => Comparison::Complete,
            None => Comparison::Unknown,
        }
    }
}

/// A summary of a data directory's contents, including entries that are not known to be committed.
#[derive(Debug)]
#[non_exhaustive]
pub struct Summary {
    pub member: MemberId,
    /// The members after the last entry. It includes this member even if `is_leaving` is set.
    pub cluster: InitialCluster,
    /// The term of the last entry.
    pub term: u64,
    pub index: u64,
    pub revision: i64,
    /// Whether the directory holds data. False for a witness, and until a joining member has received its
    /// snapshot.
    pub has_data: bool,
    /// The member is the only voter both before and after the uncommitted entries, so it needs no other
    /// member's vote.
    pub is_only_voter: bool,
    /// No client has written a key, or holds a lease, user or role.
    pub is_unused: bool,
    /// The member has learned of its removal from its log or from a peer.
    pub is_removed: bool,
    /// The log has the member's own removal, which may be uncommitted.
    pub(super) is_leaving: bool,
    /// The member has learned from a leader that its WAL lacks entries which it had acknowledged.
    pub has_lost_entries: bool,
    /// The member has detected a conflicting history.
    pub has_conflict: bool,
    /// The directory is a copy that has run at the same time as the original.
    pub is_duplicate: bool,
    /// The files that the next start removes, because they are left from another copy.
    pub(super) other_copy: Vec<PathBuf>,
    me: Meta,
    committed: History,
    whole_log: History,
}

impl Summary {
    /// Compares this history with that of each of `others`, which are members of the same cluster.
    pub(super) async fn compare_with(
        &self,
        others: &[Member],
        target: &Target,
        deps: &Deps,
    ) -> Vec<Comparison> {
        let peers = peers(self.me, &opening(target), deps);
        let responses = join_all(others.iter().map(|peer| peers.ask(peer, Wanted::History(Done {})))).await;
        let compare = |response: io::Result<FetchResponse>| match response.map_err(|error| error.to_string())
        {
            Ok(response) => {
                let Ok(theirs) = History::decode(response.history) else { return Comparison::Unknown };
                // The recorded commit index lags, so any entry may have been acknowledged. Only a leader that
                // was elected later in the same history is certain to have all that were.
                let is_overruled = self.whole_log.may_yield_to(&theirs)
                    && !theirs.was_chosen_after(self.committed.last_index());
                Comparison::of(if is_overruled { &self.committed } else { &self.whole_log }, &theirs)
            }
            Err(cause) if cause.contains(UNKNOWN_CALLER) => Comparison::Rejected,
            Err(cause) if cause.contains(UNKNOWN_REQUEST) => Comparison::Unknown,
            Err(cause) => Comparison::Failed(cause),
        };
        responses.into_iter().map(compare).collect()
    }
}

fn peers(me: Meta, opening: &Opening, deps: &Deps) -> Peers {
    let (transport, clock) = (Arc::clone(&deps.transport), Arc::clone(&deps.clock));
    Peers { transport, clock, me, election_timeout_ms: opening.engine.election_timeout_ms, is_starting: true }
}

pub(super) fn opening(target: &Target) -> Opening {
    Opening::existing(
        target.engine.clone(),
        target.data_dir.clone(),
        target.wal_segment_bytes,
        Limits::default(),
    )
}

/// Reads only the member's ID.
pub async fn member_of(disk: &dyn Disk, dir: &Path) -> Option<MemberId> {
    DataDir::owner(disk, dir).await
}

/// Returns the fingerprint by which an archive identifies the directory.
#[doc(hidden)]
pub async fn fingerprint_of(disk: &dyn Disk, dir: &Path) -> Option<u64> {
    Some(fingerprint(DataDir::peek(disk, dir).await?.incarnation))
}

/// Estimates the memory budget that the directory's last checkpoint needs. It takes no lock and changes
/// nothing.
#[doc(hidden)]
pub async fn estimate_budget(disk: &dyn Disk, dir: &Path) -> Option<u64> {
    ValueStore::estimate_budget(disk, &dir.join("member/snap"), &manifest_prefix(disk, dir).await?).await
}

/// The revision and the compacted revision of the directory's last checkpoint. It takes no lock.
#[doc(hidden)]
pub async fn checkpoint_revisions(disk: &dyn Disk, dir: &Path) -> Option<(i64, i64)> {
    detcd_engine::storage::named_revisions(&manifest_prefix(disk, dir).await?)
}

/// Reads the start of the newest manifest, which contains its header and file list.
async fn manifest_prefix(disk: &dyn Disk, dir: &Path) -> Option<Vec<u8>> {
    let snap = dir.join("member/snap");
    let newest = snapshot_file::list(disk, &snap).await.ok()?.pop()?;
    disk.open(&newest.path(&snap)).await.ok()?.read_at(0, 8 * 1024 * 1024).await.ok()
}

/// Replays the directory as a start would, but repairs nothing and writes nothing.
pub fn inspect<'a>(target: &'a Target, deps: &'a Deps) -> LocalBoxFuture<'a, Result<Summary, StartError>> {
    Box::pin(async move {
        let opening = Opening { ignores_removal: true, ..opening(target) };
        let disk = Overlay::on(Arc::clone(&deps.disk));
        let (data_dir, meta) = lock(&opening, &disk, 0).await?;
        let summary = summarize(&opening, (&disk, deps), &data_dir, meta).await;
        data_dir.release().await;
        summary
    })
}

async fn summarize(
    opening: &Opening,
    (disk, deps): (&Arc<dyn Disk>, &Deps),
    data_dir: &DataDir,
    me: Meta,
) -> Result<Summary, StartError> {
    let (snap, wal) = (&data_dir.snap(), &wal_config(opening.wal_segment_bytes, data_dir.wal(), &me));
    let other_copy = inventory::other_copy(&**disk, &data_dir.member(), wal).await?;
    inventory::remove_files(&**disk, &other_copy).await?;
    let store = &ValueStore::open(disk, snap, opening.limits).await?;
    let peers = &peers(me, opening, deps);
    let files = Refetch { disk, store, snap, wal, peers, release: opening.engine.release };
    let mut recovered = read_files(opening, &files).await?.recovered;
    let mut members = BTreeMap::new();
    let keep_own =
        |state: &State| members.extend(state.members().get(&me.member).map(|own| (own.id, own.clone())));
    let state = survivor::provide_values(&mut recovered, store, keep_own).await?;
    members.extend(state.members().clone());
    let (log, base) = (&recovered.log, recovered.state.history());
    let committed =
        base.clone().followed_by(log.entries.iter().filter(|entry| entry.index <= log.hard_state.commit));
    let whole_log = base.clone().followed_by(&log.entries);
    let markers = data_dir.markers().await?;
    let (last, defect) = (meta_of(&state), markers.defect());
    Ok(Summary {
        member: me.member,
        cluster: InitialCluster { id: me.cluster, members },
        term: last.term,
        index: last.index,
        revision: state.store().revision(),
        has_data: !state.is_joining() && !me.member.is_witness(),
        is_only_voter: [&recovered.meta, &last].iter().all(|meta| meta.voters.iter().eq([&me.member])),
        is_unused: state.view().is_unused(),
        is_removed: data_dir.is_retired().await?,
        is_leaving: state.removed().contains(&me.member),
        has_lost_entries: matches!(defect, Some(Defect::LostEntries | Defect::Duplicate)),
        is_duplicate: defect == Some(Defect::Duplicate),
        has_conflict: defect == Some(Defect::Conflict) || markers.evidence().is_alarm_due,
        other_copy,
        me,
        committed,
        whole_log,
    })
}

/// Applies `--force-new-cluster`, and reserves a slot for each of the other members to rejoin.
pub(super) fn take_over_quorum<'a>(
    target: &'a Target,
    deps: &'a Deps,
) -> LocalBoxFuture<'a, Result<(), StartError>> {
    Box::pin(async move {
        let opening = Opening { is_survivor: true, reserves_slots: true, ..opening(target) };
        open(&opening, deps, 0).await?.data_dir.release().await;
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histories_without_epoch_ids_are_not_reported_as_complete() {
        let own = History::ending_at((12, 3));
        let recovered_by_earlier_release = History::ending_at((1_000_000_010, 3));
        assert_eq!(Comparison::of(&own, &recovered_by_earlier_release), Comparison::Unknown);
        assert_eq!(Comparison::of(&own, &History::ending_at((12, 4))), Comparison::Lacks(12));
        assert_eq!(Comparison::of(&own, &History::ending_at((1, 1))), Comparison::Unknown);
    }
}
