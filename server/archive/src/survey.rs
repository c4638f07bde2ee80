//! Finds what an archive can restore and what is damaged, for `detcd backup list` and `detcd backup verify`.

use crate::archive::{Archive, Kind};
use crate::error::{Error, split_damage};
use crate::format::{Manifest, Position, Segment};
use crate::inventory::Inventory;
use crate::log_reader::LogReader;
use crate::plan::{Target, no_snapshot_after_gap};
use crate::rebuild::{Scratch, rebuild};
use crate::snapshot;

/// A state in an archive.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Point {
    /// Its revision.
    pub revision: i64,
    /// `None` if the archiver's clock was in doubt.
    pub time_ms: Option<i64>,
}

/// States that can be restored, with no gap among them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Span {
    /// The chain that holds them.
    pub chain: u64,
    /// The first state and the size of each snapshot. Never empty.
    pub snapshots: Vec<(Point, u64)>,
    /// The last revision, and the last time.
    pub last: Point,
    /// Of all its objects.
    pub size_bytes: u64,
}

/// The contents of an archive.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Survey {
    /// Oldest first.
    pub spans: Vec<Span>,
    /// The cluster that was archived.
    pub cluster_id: Option<u64>,
    /// The stored retention, in words.
    pub retention: Option<String>,
    /// Whether the newest state is encrypted.
    pub is_encrypted: bool,
    /// The number of snapshots that are not.
    pub plaintext_snapshots: usize,
    /// Missing and corrupt objects.
    pub problems: Vec<String>,
    /// The revision that `verify` rebuilt.
    pub rebuilt_revision: Option<i64>,
}

/// The objects of a `Span`.
pub(crate) struct Objects {
    snapshots: Vec<Manifest>,
    last: Segment,
    size_bytes: u64,
}

type Problems = Vec<(Position, String)>;

/// Works from listings, and reads only the last segment of each span.
pub(crate) async fn find_spans(
    archive: &Archive,
    inventory: &Inventory,
) -> Result<(Vec<Objects>, Problems), Error> {
    let (mut spans, mut problems) = (Vec::<Objects>::new(), Problems::new());
    for (position, manifest) in &inventory.manifests {
        let manifest = match manifest {
            Ok(manifest) if inventory.has_snapshot(manifest) => manifest.clone(),
            Ok(_) => {
                let error = archive.damaged(Kind::Snapshot, *position, "is missing or has the wrong size");
                problems.push((*position, error.to_string()));
                continue;
            }
            Err(problem) => {
                problems.push((*position, problem.clone()));
                continue;
            }
        };
        if let Some(span) = spans.last_mut().filter(|span| span.last.position >= manifest.ready()) {
            span.size_bytes += manifest.snapshot_bytes;
            span.snapshots.push(manifest);
            continue;
        }
        let at = |number| Position { number, ..*position };
        let listed_end =
            inventory.segments.range(..=at(u64::MAX)).next_back().filter(|(last, _)| *last >= position);
        let wanted_end =
            listed_end.map_or(0, |(last, _)| last.number).max(manifest.ready_number).saturating_add(1);
        let (mut end, mut size_bytes) = (position.number, manifest.snapshot_bytes);
        while end < wanted_end {
            if let Some(object) = inventory.segments.get(&at(end)) {
                size_bytes += object.size_bytes;
            } else if let Err(problem) = split_damage(archive.segment(at(end)).await)? {
                // Reading it confirms the hole: a listing can miss a segment that is written meanwhile.
                problems.push(problem);
                break;
            }
            end += 1;
        }
        for number in (manifest.ready_number..end).rev() {
            match split_damage(archive.segment(at(number)).await)? {
                Ok((last, _)) => {
                    spans.push(Objects { snapshots: vec![manifest], last, size_bytes });
                    break;
                }
                Err(problem) => problems.push(problem),
            }
        }
    }
    Ok((spans, problems))
}

/// Lists an archive. With `reads_all`, it also reads every object that a restore could use.
pub async fn survey(archive: &Archive, reads_all: bool) -> Result<Survey, Error> {
    loop {
        let inventory = Inventory::take(archive).await?;
        let (spans, mut problems) = find_spans(archive, &inventory).await?;
        if reads_all {
            for span in &spans {
                read_all(archive, span, &mut problems).await?;
            }
        }
        // What a running archiver has deleted meanwhile is not damage. It deletes manifests first.
        let oldest = archive.list_all(Kind::Manifest).await?.into_keys().next();
        problems.retain(|(position, _)| Some(*position) >= oldest);
        if spans.is_empty() && problems.is_empty() {
            if oldest > inventory.manifests.keys().next().copied() {
                continue;
            }
            return Err(Error::Fatal(format!(
                "archive {} has no complete snapshot; check the location",
                archive.location
            )));
        }
        let mut problems: Vec<String> = problems.into_iter().map(|(_, problem)| problem).collect();
        problems.sort();
        problems.dedup();
        let last = spans.last().map(|span| &span.last);
        let newest = inventory.segments.keys().next_back().max(inventory.snapshots.keys().next_back());
        if let Some(last) = last
            .filter(|last| last.is_closing || newest.is_some_and(|newest| newest.chain > last.position.chain))
        {
            problems.push(no_snapshot_after_gap(archive, last.last_revision()));
        }
        return Ok(Survey {
            cluster_id: last.map(|last| last.identity.cluster_id),
            retention: last.and_then(|last| last.retention).map(|retention| retention.describe()),
            is_encrypted: last.is_some_and(Segment::is_encrypted),
            plaintext_snapshots: inventory.usable().iter().filter(|manifest| !manifest.is_encrypted).count(),
            spans: spans.iter().map(summarize).collect(),
            problems,
            rebuilt_revision: None,
        });
    }
}

async fn read_all(archive: &Archive, span: &Objects, problems: &mut Problems) -> Result<(), Error> {
    let show = |position| {
        archive.reporter.progress(&|| format!("verifying {}", archive.name(Kind::Segment, position)))
    };
    for (index, manifest) in span.snapshots.iter().enumerate() {
        problems.extend(split_damage(snapshot::download(archive, manifest, std::io::sink()).await)?.err());
        // Each part of the log overlaps the next, so that their link is checked.
        let last = span.snapshots.get(index + 1).map_or(span.last.position, |next| next.position);
        problems.extend(
            split_damage(LogReader::until(archive, manifest, last.number).read_to_end(show).await)?.err(),
        );
    }
    Ok(())
}

fn summarize(Objects { snapshots, last, size_bytes }: &Objects) -> Span {
    let snapshot = |manifest: &Manifest| {
        let time_ms = (!manifest.is_undated).then_some(manifest.time_ms);
        (Point { revision: manifest.revision, time_ms }, manifest.snapshot_bytes)
    };
    let has_time = !snapshots[0].is_undated || last.time_ms > snapshots[0].time_ms;
    Span {
        chain: last.position.chain,
        snapshots: snapshots.iter().map(snapshot).collect(),
        last: Point { revision: last.last_revision(), time_ms: has_time.then_some(last.time_ms) },
        size_bytes: *size_bytes,
    }
}

/// Reads every object, and rebuilds the newest state.
pub async fn verify(archive: &Archive, scratch: &impl Scratch) -> Result<Survey, Error> {
    let mut survey = survey(archive, true).await?;
    if survey.problems.is_empty() {
        if survey.is_encrypted {
            archive.identities.require(&format!("archive {}", archive.location))?;
        }
        match rebuild(archive, Target::Latest, scratch).await {
            Ok(rebuilt) => survey.rebuilt_revision = Some(rebuilt.revision),
            Err(Error::Damaged(_, problem)) => survey.problems.push(problem),
            Err(error) => return Err(error),
        }
    }
    Ok(survey)
}
