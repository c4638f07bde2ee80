//! Appends segments to a chain.

use crate::anchor::{self, salted};
use crate::archive::{Archive, Kind};
use crate::encryption::Recipients;
use crate::error::Error;
use crate::format::{self, Checksum, Cut, Position, Repeat, Revision, Secrets, Segment};
use crate::source::Sample;
use crate::timekeeper::{SKEW_MAX_MS, TOLERANCE_MS};
use flate2::Compression;
use prost::Message;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// An idle cluster gets a cut this often, which extends the range of times that can be restored.
const IDLE_CUT_MS: i64 = 10_000;
/// A repeated period is extended by this much beyond its last sample, to cover the time until the next one.
const REPEAT_MARGIN_MS: i64 = 60_000;
const REPEATS_MAX: usize = 8;
/// How far a cut's time can be after its sample: by a round trip, by the member's clock, and by that of an earlier cut.
const DATING_ERROR_MAX_MS: i64 = TOLERANCE_MS + 2 * SKEW_MAX_MS;

/// A sample, and when it was taken.
pub(crate) struct TimedSample {
    pub(crate) state: Sample,
    pub(crate) is_full: bool,
    /// By the wall clock, the cluster had the state at some moment between these two. `None` if the clock is in doubt.
    pub(crate) between_ms: Option<(i64, i64)>,
    /// How much to add to `Segment::elapsed_ms`.
    pub(crate) elapsed_ms: i64,
}

/// What a writer needs besides its position.
#[derive(Clone)]
pub(crate) struct WriterSettings {
    pub(crate) recipients: Option<Recipients>,
    pub(crate) interval_ms: i64,
    /// Before compression. A segment holds whole revisions, so it can be larger.
    pub(crate) segment_bytes: usize,
    /// Gets the size of each segment before it is written.
    pub(crate) attempted_bytes: Arc<AtomicU64>,
}

pub(crate) struct LogWriter {
    archive: Archive,
    settings: WriterSettings,
    /// The next segment, with the revisions collected so far. Its fingerprints and revision checksum are not blinded.
    pub(crate) segment: Segment,
    segment_bytes: usize,
    /// The previous cut's revision and compacted revision, whether it has a time, and its `elapsed_ms`.
    last_cut: Option<(i64, i64, bool)>,
    last_cut_elapsed_ms: i64,
    /// When the state of the previous dated cut was last observed.
    unchanged_until_ms: i64,
    /// Uncompressed. The caller resets it.
    pub(crate) written_bytes: u64,
}

pub(crate) fn revision_checksum(revision: &Revision) -> Vec<u8> {
    format::checksum(&revision.encode_to_vec()).into()
}

/// Whether a stored segment lists one of these members.
pub(crate) fn lists_a_member(segment: &Segment, fingerprints: &[u64]) -> bool {
    let stored =
        |member: u64| if segment.is_encrypted() { u64::from_le_bytes(salted(member, b"")) } else { member };
    fingerprints.iter().any(|member| segment.fingerprints.contains(&stored(*member)))
}

/// Whether a stored segment's last revision has this checksum.
pub(crate) fn ends_with(segment: &Segment, fingerprints: &[u64], checksum: &[u8]) -> bool {
    if !segment.is_encrypted() {
        return segment.revision_checksum == checksum;
    }
    let (stored, _) = segment.revision_checksum.as_chunks();
    fingerprints.iter().any(|member| stored.contains(&salted(*member, checksum)))
}

/// The empty segment that follows this one.
pub(crate) fn successor(segment: &Segment, checksum: &Checksum) -> Segment {
    Segment {
        identity: segment.identity,
        position: Position { number: segment.position.number + 1, ..segment.position },
        previous: checksum.to_vec(),
        after_revision: segment.last_revision(),
        time_ms: segment.time_ms,
        writer_id: segment.writer_id,
        elapsed_ms: segment.elapsed_ms,
        retention: segment.retention,
        repeats: segment.repeats.clone(),
        anchor: segment.anchor.clone(),
        endpoints: segment.endpoints.clone(),
        ..Segment::default()
    }
}

impl LogWriter {
    pub(crate) fn new(archive: Archive, settings: WriterSettings, segment: Segment) -> LogWriter {
        LogWriter {
            archive,
            settings,
            segment_bytes: 0,
            last_cut: None,
            last_cut_elapsed_ms: 0,
            unchanged_until_ms: segment.time_ms,
            written_bytes: 0,
            segment,
        }
    }

    /// Continues a log that ends with `last`. That segment's time is only an upper bound for the time of its sample.
    pub(crate) fn after(self, last: Option<&Segment>) -> LogWriter {
        let earliest_ms = match last.and_then(|last| last.cut.as_ref()) {
            Some(cut) => cut.unchanged_until_ms.min(self.segment.time_ms),
            None => self.segment.time_ms - DATING_ERROR_MAX_MS,
        };
        LogWriter { unchanged_until_ms: earliest_ms.max(0), ..self }
    }

    /// Adds the next revision, and writes the segment if it is full.
    pub(crate) async fn append(&mut self, revision: Revision) -> Result<(), Error> {
        self.segment_bytes += revision.encoded_len();
        self.segment.revisions.push(revision);
        if self.segment_bytes >= self.settings.segment_bytes { self.write().await } else { Ok(()) }
    }

    /// Whether the clocks show a time that the archive has already passed. An earlier cut may have had a member's time.
    pub(crate) fn is_behind(&self, time_ms: i64) -> bool {
        time_ms + SKEW_MAX_MS < self.segment.time_ms
    }

    pub(crate) fn is_dated(&self) -> bool {
        self.last_cut.is_some_and(|(_, _, is_dated)| is_dated)
    }

    /// Ends the segment at a sample, whose revision must be the last one appended. Skips that if nothing has changed.
    pub(crate) async fn cut(&mut self, sample: TimedSample) -> Result<(), Error> {
        let TimedSample { state, is_full, mut between_ms, elapsed_ms } = sample;
        assert_eq!(state.revision, self.segment.last_revision(), "a cut follows its revision");
        if let Some((asked_ms, _)) = between_ms.take_if(|(_, answered_ms)| self.is_behind(*answered_ms)) {
            self.note_repeat(asked_ms);
        }
        self.segment.elapsed_ms += elapsed_ms;
        let this_cut = Some((state.revision, state.compacted_revision, between_ms.is_some()));
        let is_unchanged = this_cut == self.last_cut && state.fingerprints == self.segment.fingerprints;
        let is_unchanged = is_unchanged && !is_full && state.entries.is_empty();
        let unchanged_until_ms = self.unchanged_until_ms;
        if let Some((asked_ms, _)) = between_ms {
            self.unchanged_until_ms = asked_ms;
        }
        if is_unchanged && self.segment.elapsed_ms - self.last_cut_elapsed_ms < IDLE_CUT_MS {
            return Ok(());
        }
        self.segment.anchor = anchor::of(&state);
        let Sample { compacted_revision, store_hash, entries, fingerprints, .. } = state;
        let (interval_ms, is_undated) = (self.settings.interval_ms, between_ms.is_none());
        self.segment.cut = Some(Cut {
            unchanged_until_ms,
            interval_ms,
            compacted_revision,
            store_hash,
            is_full,
            entries,
            is_undated,
        });
        if let Some((_, answered_ms)) = between_ms {
            // Rounded up, and never before the previous cut.
            self.segment.time_ms = self.segment.time_ms.max(answered_ms + 1);
        }
        (self.segment.fingerprints, self.last_cut) = (fingerprints, this_cut);
        self.last_cut_elapsed_ms = self.segment.elapsed_ms;
        self.write().await
    }

    fn note_repeat(&mut self, from_ms: i64) {
        let (reached_ms, repeats) = (self.segment.time_ms, &mut self.segment.repeats);
        let until_ms = reached_ms.min(from_ms + self.settings.interval_ms + REPEAT_MARGIN_MS);
        let is_full = repeats.len() >= REPEATS_MAX;
        match repeats.last_mut().filter(|last| last.reached_ms == reached_ms || is_full) {
            Some(last) => {
                *last = Repeat {
                    from_ms: last.from_ms.min(from_ms),
                    until_ms: last.until_ms.max(until_ms),
                    reached_ms,
                };
            }
            None => repeats.push(Repeat { from_ms, until_ms, reached_ms }),
        }
    }

    /// After a failure, the segment is unchanged and can be written again.
    pub(crate) async fn write(&mut self) -> Result<(), Error> {
        if let Some(last) = self.segment.revisions.last() {
            self.segment.revision_checksum = revision_checksum(last);
        }
        let segment = &self.segment;
        let (bytes, checksum) = match &self.settings.recipients {
            Some(recipients) => format::encode(&sealed(segment.clone(), recipients), Compression::none()),
            None => format::encode(segment, Compression::fast()),
        };
        self.settings.attempted_bytes.store(bytes.len() as u64, Ordering::Relaxed);
        let written = self.archive.write(Kind::Segment, segment.position, bytes).await;
        if let Err(Error::Conflict(_)) = written
            && let Ok((stored, _)) = self.archive.segment(segment.position).await
            && stored.writer_id == segment.writer_id
        {
            let name = self.archive.name(Kind::Segment, segment.position);
            return Err(Error::Transient(format!(
                "an earlier attempt to write {name} has succeeded after all"
            )));
        }
        written?;
        self.written_bytes += take(&mut self.segment_bytes) as u64;
        let (next, Segment { fingerprints, revision_checksum, .. }) =
            (successor(segment, &checksum), take(&mut self.segment));
        self.segment = Segment { fingerprints, revision_checksum, ..next };
        Ok(())
    }
}

fn sealed(mut segment: Segment, recipients: &Recipients) -> Segment {
    let mut secrets = Secrets { revisions: take(&mut segment.revisions), ..Secrets::default() };
    if let Some(cut) = &mut segment.cut {
        (secrets.store_hash, secrets.entries) = (take(&mut cut.store_hash), take(&mut cut.entries));
    }
    segment.sealed_revisions = secrets.revisions.len().try_into().expect("a segment's size is bounded");
    segment.sealed = recipients.encrypt(&format::deflate(Vec::new(), &secrets, Compression::fast())).into();
    let checksum = take(&mut segment.revision_checksum);
    for member in &mut segment.fingerprints {
        if !checksum.is_empty() {
            segment.revision_checksum.extend(salted(*member, &checksum));
        }
        *member = u64::from_le_bytes(salted(*member, b""));
    }
    segment
}
