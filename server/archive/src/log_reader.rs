//! Reads a chain's segments in order, and checks that each one continues the previous one.

use crate::archive::{Archive, CONCURRENT_READS, Kind};
use crate::error::Error;
use crate::format::{self, Checksum, Identity, Manifest, Position, Secrets, Segment};
use futures_util::stream::{self, BoxStream, StreamExt};

pub(crate) struct LogReader<'a> {
    archive: &'a Archive,
    identity: Identity,
    segments: BoxStream<'a, Result<(Segment, Checksum), Error>>,
    /// The checksum and last revision of the previous segment.
    previous: Option<(Checksum, i64)>,
}

impl<'a> LogReader<'a> {
    /// Reads from a snapshot's first segment to the end of the chain as it is now.
    pub(crate) async fn open(archive: &'a Archive, manifest: &Manifest) -> Result<LogReader<'a>, Error> {
        let listed = archive.list(Kind::Segment, manifest.position).await?;
        let last = listed.keys().next_back().map_or(0, |position| position.number);
        Ok(LogReader::until(archive, manifest, last.max(manifest.ready_number)))
    }

    /// Reads from a snapshot's first segment to the one with this number.
    pub(crate) fn until(archive: &'a Archive, manifest: &Manifest, last_number: u64) -> LogReader<'a> {
        let first = manifest.position;
        let segments = stream::iter(first.number..=last_number)
            .map(move |number| archive.segment(Position { number, ..first }));
        let segments = segments.buffered(CONCURRENT_READS).boxed();
        LogReader { archive, identity: manifest.identity, segments, previous: None }
    }

    /// Does not decrypt.
    pub(crate) async fn next(&mut self) -> Result<Option<Segment>, Error> {
        let Some((segment, checksum)) = self.segments.next().await.transpose()? else { return Ok(None) };
        self.archive.check_identity(Kind::Segment, segment.position, segment.identity, self.identity)?;
        let before = self.previous.replace((checksum, segment.last_revision()));
        if before.is_some_and(|(sum, revision)| segment.previous != sum || segment.after_revision != revision)
        {
            let problem = "does not continue the previous segment";
            return Err(self.archive.damaged(Kind::Segment, segment.position, problem));
        }
        Ok(Some(segment))
    }

    pub(crate) async fn next_decrypted(&mut self) -> Result<Option<Segment>, Error> {
        let mut segment = match self.next().await? {
            Some(segment) if segment.is_encrypted() => segment,
            plain => return Ok(plain),
        };
        let (name, mut compressed) = (self.archive.name(Kind::Segment, segment.position), Vec::new());
        self.archive.identities.decrypt(&name, &std::mem::take(&mut segment.sealed)[..], &mut compressed)?;
        let count = std::mem::take(&mut segment.sealed_revisions) as usize;
        let secrets =
            format::inflate::<Secrets>(&compressed).ok().filter(|secrets| secrets.revisions.len() == count);
        let Some(Secrets { revisions, store_hash, entries }) = secrets else {
            return Err(self.archive.damaged(
                Kind::Segment,
                segment.position,
                "has invalid encrypted contents",
            ));
        };
        segment.revisions = revisions;
        if let Some(cut) = &mut segment.cut {
            (cut.store_hash, cut.entries) = (store_hash, entries);
        }
        Ok(Some(segment))
    }

    /// Checks the remaining segments, and passes each position to `on_read`.
    pub(crate) async fn read_to_end(mut self, on_read: impl Fn(Position)) -> Result<(), Error> {
        while let Some(segment) = self.next().await? {
            on_read(segment.position);
        }
        Ok(())
    }
}
