//! `detcd backup list` and `detcd backup verify`.

use super::archive::{Archive, Kind};
use super::format::{Manifest, Position, Segment};
use super::log_reader::LogReader;
use super::plan::Target;
use super::rebuild::rebuild;
use super::{snapshot, time};
use crate::ctl::bytes_for_people as size;
use crate::remote::error::Error;
use crate::remote::progress::Progress;
use crate::table;
use serde_json::{Value, json};
use std::time::Duration;

/// States that can be restored, with no gap among them.
struct Span {
    /// Never empty.
    snapshots: Vec<Manifest>,
    last: Segment,
    size_bytes: u64,
}

/// Finds the spans and the missing objects from listings. It reads only the manifests and the last segment of each span.
async fn survey(archive: &Archive) -> Result<(Vec<Span>, Vec<String>), Error> {
    let (mut spans, mut problems) = (Vec::<Span>::new(), Vec::new());
    for (position, manifest) in archive.snapshots().await? {
        let Ok(manifest) = manifest.map_err(|problem| problems.push(problem)) else { continue };
        if archive.list(Kind::Snapshot, position).await?.first() != Some(&(position, manifest.snapshot_bytes))
        {
            problems.push(
                archive.invalid(Kind::Snapshot, position, "is missing or has the wrong size").to_string(),
            );
            continue;
        }
        let ready = Position { number: manifest.ready_number, ..position };
        if let Some(span) = spans.last_mut().filter(|span| span.last.position >= ready) {
            span.size_bytes += manifest.snapshot_bytes;
            span.snapshots.push(manifest);
            continue;
        }
        let listed = archive.list(Kind::Segment, position).await?;
        let count = listed
            .iter()
            .zip(position.number..)
            .take_while(|((found, _), number)| found.number == *number)
            .count();
        let end = Position { number: position.number + count as u64, ..position };
        if count < listed.len() || end <= ready {
            problems.push(archive.invalid(Kind::Segment, end, "is missing").to_string());
        }
        let size_bytes =
            manifest.snapshot_bytes + listed[..count].iter().map(|(_, size_bytes)| size_bytes).sum::<u64>();
        for (last, _) in listed[..count].iter().rev().take_while(|(last, _)| *last >= ready) {
            match archive.segment(*last).await {
                Ok((last, _)) => {
                    spans.push(Span { snapshots: vec![manifest], last, size_bytes });
                    break;
                }
                Err(Error::Fatal(problem)) => problems.push(problem),
                Err(error) => return Err(error),
            }
        }
    }
    if spans.is_empty() && problems.is_empty() {
        return Err(Error::Fatal(format!(
            "archive {} has no complete snapshot; check the location",
            archive.location
        )));
    }
    Ok((spans, problems))
}

fn age_secs(spans: &[Span]) -> Option<u64> {
    spans.last().map(|span| (time::now_ms() - span.last.time_ms).max(0).unsigned_abs() / 1000)
}

fn as_json(spans: &[Span], problems: &[String]) -> Value {
    let span = |Span { snapshots, last, size_bytes }: &Span| {
        let snapshot = |manifest: &Manifest| json!({"revision": manifest.revision, "time": time::format(manifest.time_ms), "bytes": manifest.snapshot_bytes});
        json!({
            "chain": last.position.chain,
            "first_revision": snapshots[0].revision,
            "first_time": time::format(snapshots[0].time_ms),
            "last_revision": last.last_revision(),
            "last_time": time::format(last.time_ms),
            "bytes": size_bytes,
            "snapshots": Value::from_iter(snapshots.iter().map(snapshot)),
        })
    };
    json!({
        "cluster_id": spans.first().map(|span| format!("{:x}", span.last.identity.cluster_id)),
        "age_seconds": age_secs(spans),
        "ranges": Value::from_iter(spans.iter().map(span)),
        "problems": problems,
    })
}

fn as_text(spans: &[Span]) -> String {
    let row = |Span { snapshots, last, size_bytes }: &Span| {
        let (first, revisions) =
            (&snapshots[0], format!("{}-{}", snapshots[0].revision, last.last_revision()));
        vec![
            time::format(first.time_ms),
            time::format(last.time_ms),
            revisions,
            snapshots.len().to_string(),
            size(*size_bytes),
        ]
    };
    let mut text =
        table::plain(&["from", "to", "revisions", "snapshots", "size"], spans.iter().map(row).collect());
    if spans.len() > 1 {
        text += "\nThe archive has gaps: states between these ranges cannot be restored.";
    }
    if let (Some(span), Some(age_secs)) = (spans.last(), age_secs(spans)) {
        let age = humantime::format_duration(Duration::from_secs(age_secs));
        text += &format!("\nThe newest backup of cluster {:x} is {age} old.", span.last.identity.cluster_id);
    }
    text
}

/// With problems, it prints the report and fails.
fn conclude(report: String, mut problems: Vec<String>) -> Result<String, Error> {
    if problems.is_empty() {
        return Ok(report);
    }
    println!("{report}");
    problems.sort();
    problems.dedup();
    Err(Error::Fatal(format!("the archive is damaged:\n  {}", problems.join("\n  "))))
}

pub(super) async fn list(archive: &Archive, is_json: bool) -> Result<String, Error> {
    let (spans, problems) = survey(archive).await?;
    conclude(if is_json { as_json(&spans, &problems).to_string() } else { as_text(&spans) }, problems)
}

pub(super) async fn verify(archive: &Archive, is_json: bool) -> Result<String, Error> {
    let ((spans, mut problems), mut progress) = (survey(archive).await?, Progress::new());
    let mut note = |checked: Result<(), Error>| match checked {
        Err(Error::Fatal(problem)) => {
            problems.push(problem);
            Ok(())
        }
        checked => checked,
    };
    for span in &spans {
        for manifest in &span.snapshots {
            progress.update(|| format!("verifying {}", archive.name(Kind::Snapshot, manifest.position)));
            note(snapshot::download(archive, manifest, std::io::sink()).await)?;
        }
        let mut log = LogReader::open(archive, &span.snapshots[0]).await?;
        let read_all = async {
            while let Some(segment) = log.next().await? {
                progress.update(|| format!("verifying {}", archive.name(Kind::Segment, segment.position)));
            }
            Ok(())
        };
        note(read_all.await)?;
    }
    let mut restored = None;
    if problems.is_empty() {
        match rebuild(archive, Target::Latest, &std::env::temp_dir()).await {
            Ok(rebuilt) => restored = Some(rebuilt.revision),
            Err(Error::Fatal(problem)) => problems.push(problem),
            Err(error) => return Err(error),
        }
    }
    let mut json = as_json(&spans, &problems);
    json["restored_revision"] = restored.into();
    let verdict = restored.map(|revision| {
        format!("\nAll objects are intact, and revision {revision} was rebuilt successfully.")
    });
    conclude(
        if is_json { json.to_string() } else { as_text(&spans) + &verdict.unwrap_or_default() },
        problems,
    )
}
