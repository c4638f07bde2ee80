//! Finds where an archive ends, and checks that a cluster continues it. Nothing is written or deleted before that.

use crate::anchor;
use crate::archive::{Archive, Kind, Manifests};
use crate::error::{Error, split_damage};
use crate::format::{Checksum, Identity, Manifest, Position, Revision, Segment};
use crate::host::in_time;
use crate::log_writer::{ends_with, lists_a_member, revision_checksum, successor};
use crate::source::{Connection, Feed, Sample};
use std::collections::VecDeque;

pub(crate) const USE_ANOTHER: &str =
    "keep this archive for restores, and use an empty location for this cluster";

/// The end of an archive.
pub(crate) struct Tail {
    pub(crate) manifests: Manifests,
    pub(crate) newest_chain: Option<u64>,
    /// The position of the newest segment that was written.
    pub(crate) end: Option<Position>,
    /// The newest segment that can be read.
    pub(crate) last: Option<(Segment, Checksum)>,
    /// What is wrong with a later one.
    pub(crate) damage: Option<String>,
}

impl Tail {
    pub(crate) async fn read(archive: &Archive) -> Result<Tail, Error> {
        let manifests = archive.manifests().await?;
        let newest_chain = archive.newest_chain(&manifests).await?;
        let mut tail = Tail { manifests, newest_chain, end: None, last: None, damage: None };
        for chain in archive.chains().await?.into_iter().rev().filter(|chain| Some(*chain) <= newest_chain) {
            let newest = tail.manifests.values().flatten().rfind(|manifest| manifest.position.chain == chain);
            let start = Position { chain, number: 0 };
            // Listing from the newest snapshot saves reading a long listing.
            let mut listed =
                archive.list(Kind::Segment, newest.map_or(start, |newest| newest.ready())).await?;
            if let Some(newest) = newest.filter(|_| listed.is_empty()) {
                tail.damage
                    .get_or_insert(archive.damaged(Kind::Segment, newest.ready(), "is missing").to_string());
                listed = archive.list(Kind::Segment, start).await?;
            }
            if listed.is_empty() && Some(chain) == newest_chain {
                tail.damage.get_or_insert(format!(
                    "the log of chain {chain} of archive {} is missing",
                    archive.location
                ));
            }
            tail.end = tail.end.max(listed.keys().next_back().copied()).max(newest.map(Manifest::ready));
            for position in listed.into_keys().rev() {
                match split_damage(archive.segment(position).await)? {
                    Ok(last) => return Ok(Tail { last: Some(last), ..tail }),
                    Err((_, problem)) => _ = tail.damage.get_or_insert(problem),
                }
            }
        }
        Ok(tail)
    }

    pub(crate) fn segment(&self) -> Option<&Segment> {
        self.last.as_ref().map(|(segment, _)| segment)
    }

    pub(crate) fn lists_member(&self, fingerprint: u64) -> bool {
        self.segment()
            .is_some_and(|last| last.fingerprints.is_empty() || lists_a_member(last, &[fingerprint]))
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        let manifest = self.manifests.values().flatten().next_back();
        self.segment().is_some_and(Segment::is_encrypted)
            || manifest.is_some_and(|manifest| manifest.is_encrypted)
    }

    /// The archive's identity, if the sample is of the archive's cluster.
    pub(crate) async fn identity(
        &self,
        archive: &Archive,
        sample: &Sample,
        new_id: u64,
    ) -> Result<Identity, Error> {
        let identity = match (self.manifests.values().flatten().next(), self.segment()) {
            (Some(first), _) => first.identity,
            (None, Some(last)) => archive.identity().await?.unwrap_or(last.identity),
            (None, None) => Identity { archive_id: new_id, cluster_id: sample.cluster_id },
        };
        if let Some(last) = self.segment().filter(|last| last.identity != identity)
            && !was_begun_again(archive, last, sample).await?
        {
            let checked = archive.check_identity(Kind::Segment, last.position, last.identity, identity);
            checked.map_err(|error| Error::Fatal(error.to_string()))?;
        }
        let archived = identity.cluster_id;
        let problem = match self.segment() {
            _ if archived != sample.cluster_id => {
                format!("belongs to cluster {archived:x}, not to cluster {:x}", sample.cluster_id)
            }
            // Release bfecb36e listed no members if it sampled a cluster that was still starting.
            Some(last) if !last.fingerprints.is_empty() && !lists_a_member(last, &sample.fingerprints) => {
                format!(
                    "belongs to an earlier cluster with ID {archived:x}: this one was restored or recreated"
                )
            }
            Some(last) if last.last_revision() > sample.revision => format!(
                "reaches revision {}, but the cluster has gone back to {}",
                last.last_revision(),
                sample.revision
            ),
            _ => return Ok(identity),
        };
        Err(Error::Fatal(format!("archive {} {problem}; {USE_ANOTHER}", archive.location)))
    }
}

/// Whether both ends of the log are of the sampled cluster. If their identities differ, the archive was deleted under its
/// archiver and begun again by another one.
async fn was_begun_again(archive: &Archive, last: &Segment, sample: &Sample) -> Result<bool, Error> {
    let is_own = |segment: &Segment| lists_a_member(segment, &sample.fingerprints);
    Ok(is_own(last) && archive.first(Kind::Segment).await?.is_some_and(|first| is_own(&first)))
}

/// Whether the end of an archive lists the data directory with this fingerprint.
pub async fn lists_member(archive: &Archive, fingerprint: u64) -> Result<bool, Error> {
    Ok(Tail::read(archive).await?.lists_member(fingerprint))
}

/// The cluster's revisions after the end of the log.
pub(crate) struct Changes {
    pub(crate) feed: Box<dyn Feed>,
    pub(crate) received: VecDeque<Revision>,
}

impl Changes {
    /// With `reads_last`, it also returns the checksum of revision `last`, which must exist.
    async fn after(
        archive: &Archive,
        connection: &dyn Connection,
        last: i64,
        reads_last: bool,
    ) -> Result<(Changes, Vec<u8>), Error> {
        if !reads_last {
            return Ok((Changes { feed: connection.feed(last), received: VecDeque::new() }, Vec::new()));
        }
        let mut feed = connection.feed(last - 1);
        let mut received = VecDeque::from(in_time(&*archive.clock, feed.next_batch()).await?);
        let checksum = revision_checksum(&received.pop_front().expect("a batch is not empty"));
        Ok((Changes { feed, received }, checksum))
    }
}

pub(crate) struct Resumed {
    /// The next segment to write.
    pub(crate) segment: Segment,
    pub(crate) changes: Changes,
    /// Why it begins a new chain in an archive that was not empty.
    pub(crate) gap: Option<String>,
    /// Must be written before the new chain.
    pub(crate) closing: Option<Segment>,
}

/// Compares the archive's last revision with the cluster's, which detects a history that was replaced. Returns the later
/// changes and that revision's checksum, or `None` if the cluster has compacted it.
async fn follow_on(
    archive: &Archive,
    (connection, sample): (&dyn Connection, &Sample),
    last: &Segment,
) -> Result<Option<(Changes, Vec<u8>)>, Error> {
    let (revision, compacted) = (last.last_revision(), sample.compacted_revision);
    if compacted > revision {
        return Ok(None);
    }
    let is_known = !last.revision_checksum.is_empty();
    let reads_last = is_known || revision > compacted.max(1);
    let (changes, checksum) = Changes::after(archive, connection, revision, reads_last).await?;
    if !is_known || ends_with(last, &sample.fingerprints, &checksum) {
        return Ok(Some((changes, checksum)));
    }
    // A compaction removes a version that the same revision superseded.
    if compacted == revision {
        return Ok(None);
    }
    let location = &archive.location;
    Err(Error::Fatal(format!(
        "archive {location} and the cluster differ at revision {revision}; {USE_ANOTHER}"
    )))
}

/// Continues the newest chain, or begins a new one at `sample`, which must have been taken after `tail` was read. `head` is
/// the position after the last segment that this process has written.
pub(crate) async fn resume(
    archive: &Archive,
    (connection, sample): (&dyn Connection, &Sample),
    tail: &Tail,
    (writer_id, head): (u64, Option<Position>),
) -> Result<Resumed, Error> {
    let identity = tail.identity(archive, sample, writer_id).await?;
    let anchor = tail.segment().map_or(Ok(None), |last| anchor::check(last, sample)).map_err(|revision| {
        Error::Fatal(format!(
            "archive {} and the cluster differ at or before revision {revision}; {USE_ANOTHER}",
            archive.location
        ))
    })?;
    let after_last = tail.last.as_ref().map(|(last, checksum)| successor(last, checksum));
    let mut gap = tail.damage.clone();
    if head > after_last.as_ref().map(|next| next.position) {
        gap.get_or_insert(format!("the newest segments of archive {} have disappeared", archive.location));
    }
    if tail.segment().is_some_and(|last| last.identity != identity) {
        gap.get_or_insert(format!(
            "archive {} was deleted and begun again by another archiver",
            archive.location
        ));
    }
    if tail.segment().is_some_and(|last| anchor::is_compacted_further(last, sample)) {
        gap.get_or_insert("the cluster has gone back to before a compaction".to_owned());
    }
    let next = Segment {
        identity,
        writer_id,
        fingerprints: sample.fingerprints.clone(),
        anchor,
        ..after_last.unwrap_or_default()
    };
    let compacted = sample.compacted_revision;
    match tail.segment() {
        Some(last) if last.is_closing => _ = gap.get_or_insert("the newest chain has ended".to_owned()),
        Some(last) => {
            match follow_on(archive, (connection, sample), last).await? {
                Some((changes, revision_checksum)) if gap.is_none() => {
                    let segment = Segment { revision_checksum, ..next };
                    return Ok(Resumed { segment, changes, gap, closing: None });
                }
                Some(_) => {}
                None => {
                    let revision = last.last_revision();
                    gap.get_or_insert(format!("the cluster has compacted up to revision {compacted}, but the archive ends at {revision}"));
                }
            }
        }
        None => {}
    }
    let needs_closing =
        tail.segment().is_some_and(|last| !last.is_closing || Some(last.position) != tail.end);
    let after_end = tail.end.map(|end| Position { number: end.number + 1, ..end }).max(head);
    let closing = after_end.filter(|_| needs_closing).map(|position| Segment {
        position,
        is_closing: true,
        ..next.clone()
    });
    let (after_revision, reads_last) = (sample.revision, sample.revision > compacted.max(1));
    let (changes, revision_checksum) =
        Changes::after(archive, connection, after_revision, reads_last).await?;
    let position =
        Position { chain: tail.newest_chain.max(head.map(|head| head.chain)).unwrap_or(0) + 1, number: 1 };
    let (previous, anchor) = (Vec::new(), anchor::of(sample));
    let mut segment = Segment { position, previous, after_revision, revision_checksum, anchor, ..next };
    for manifest in tail.manifests.values().flatten() {
        segment.time_ms = segment.time_ms.max(manifest.time_ms);
        segment.elapsed_ms = segment.elapsed_ms.max(manifest.elapsed_ms);
    }
    Ok(Resumed { segment, changes, gap, closing })
}
