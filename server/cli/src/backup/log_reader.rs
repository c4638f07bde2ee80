//! Reads a chain's segments in order, and checks that each one continues the previous one.

use super::archive::{Archive, CONCURRENT_READS, Kind};
use super::format::{Checksum, Identity, Manifest, Position, Segment};
use crate::remote::error::Error;
use futures_util::stream::{self, BoxStream, StreamExt};

pub(super) struct LogReader<'a> {
    archive: &'a Archive,
    identity: Identity,
    segments: BoxStream<'a, Result<(Segment, Checksum), Error>>,
    /// The checksum and last revision of the previous segment.
    previous: Option<(Checksum, i64)>,
}

impl<'a> LogReader<'a> {
    /// Reads from a snapshot's first segment to the end of the chain as it is now.
    pub(super) async fn open(archive: &'a Archive, manifest: &Manifest) -> Result<LogReader<'a>, Error> {
        let first = manifest.position;
        let listed = archive.list(Kind::Segment, first).await?;
        let last = listed.last().map_or(0, |(position, _)| position.number).max(manifest.ready_number);
        let segments = stream::iter(first.number..=last)
            .map(move |number| archive.segment(Position { number, ..first }));
        let segments = segments.buffered(CONCURRENT_READS).boxed();
        Ok(LogReader { archive, identity: manifest.identity, segments, previous: None })
    }

    pub(super) async fn next(&mut self) -> Result<Option<Segment>, Error> {
        let Some((segment, checksum)) = self.segments.next().await.transpose()? else { return Ok(None) };
        self.archive.check_identity(Kind::Segment, segment.position, segment.identity, self.identity)?;
        let before = self.previous.replace((checksum, segment.last_revision()));
        if before.is_some_and(|(sum, revision)| segment.previous != sum || segment.after_revision != revision)
        {
            return Err(self.archive.invalid(
                Kind::Segment,
                segment.position,
                "does not continue the previous segment",
            ));
        }
        Ok(Some(segment))
    }
}
