//! The output of `detcd backup list` and `detcd backup verify`.

use super::host::wall_ms;
use crate::table::{self, bytes_for_people};
use detcd_archive::{Point, Span, Survey, time};
use serde_json::{Value, json};

fn time_of(point: &Point) -> Option<String> {
    point.time_ms.map(time::format)
}

fn age_secs(survey: &Survey) -> Option<i64> {
    Some((wall_ms() - survey.spans.last()?.last.time_ms?).max(0) / 1000)
}

fn as_json(survey: &Survey, is_verified: bool) -> Value {
    let snapshot = |(point, size_bytes): &(Point, u64)| json!({"revision": point.revision, "time": time_of(point), "bytes": size_bytes});
    let span = |Span { chain, snapshots, last, size_bytes, .. }: &Span| {
        json!({
            "chain": chain,
            "first_revision": snapshots[0].0.revision,
            "first_time": time_of(&snapshots[0].0),
            "last_revision": last.revision,
            "last_time": time_of(last),
            "bytes": size_bytes,
            "snapshots": Value::from_iter(snapshots.iter().map(snapshot)),
        })
    };
    let mut json = json!({
        "cluster_id": survey.cluster_id.map(|id| format!("{id:x}")),
        "age_seconds": age_secs(survey),
        "retention": survey.retention,
        "encrypted": survey.is_encrypted,
        "ranges": Value::from_iter(survey.spans.iter().map(span)),
        "problems": survey.problems,
    });
    if is_verified {
        json["restored_revision"] = survey.rebuilt_revision.into();
    }
    json
}

fn as_text(survey: &Survey, is_verified: bool) -> String {
    let row = |Span { snapshots, last, size_bytes, .. }: &Span| {
        let (first, _) = &snapshots[0];
        let [from, to] = [first, last].map(|point| time_of(point).unwrap_or("unknown".to_owned()));
        let revisions = format!("{}-{}", first.revision, last.revision);
        vec![from, to, revisions, snapshots.len().to_string(), bytes_for_people(*size_bytes)]
    };
    let mut text = table::plain(
        &["from", "to", "revisions", "snapshots", "size"],
        survey.spans.iter().map(row).collect(),
    );
    if survey.spans.len() > 1 {
        text += "\nThe archive has gaps: states between these ranges cannot be restored.";
    }
    if let (Some(cluster_id), Some(age_secs)) = (survey.cluster_id, age_secs(survey)) {
        text += &format!(
            "\nThe newest backup of cluster {cluster_id:x} is {} old.",
            time::format_span(age_secs * 1000)
        );
    }
    if let Some(retention) = &survey.retention {
        let encryption = match (survey.is_encrypted, survey.plaintext_snapshots) {
            (false, _) => "not encrypted".to_owned(),
            (true, 0) => "encrypted".to_owned(),
            (true, count) => format!("encrypted, except for {count} older snapshots and their changes"),
        };
        text += &format!("\nThe archive keeps {retention}, and is {encryption}.");
    }
    match survey.rebuilt_revision {
        _ if !is_verified || !survey.problems.is_empty() => text,
        Some(revision) => {
            format!("{text}\nAll objects are intact, and revision {revision} was rebuilt successfully.")
        }
        None => format!("{text}\nAll objects have the right checksums. No state was rebuilt."),
    }
}

/// With problems, it prints the report and fails.
pub(super) fn conclude(survey: &Survey, is_verified: bool, is_json: bool) -> Result<String, String> {
    let report =
        if is_json { as_json(survey, is_verified).to_string() } else { as_text(survey, is_verified) };
    if survey.problems.is_empty() {
        return Ok(report);
    }
    println!("{report}");
    Err(format!(
        "the archive is damaged:\n  {}\nStates that need these objects cannot be restored. Copy the objects back, or keep the \
         archiver running: it replaces the newest state, and the damage is reported until it expires.",
        survey.problems.join("\n  ")
    ))
}
