//! The states of an archive from which a salvage takes what it cannot read. Everything here blocks.

use crate::backup::{self, Location, Source};
use detcd_archive::Target;
use detcd_member::member::salvage::Backup;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

/// The flags that name the archive.
#[derive(Clone)]
pub(super) struct Archived {
    pub(super) location: Location,
    pub(super) identity_file: Option<PathBuf>,
    pub(super) target: Target,
}

#[derive(Clone)]
struct Pages(Arc<File>);

impl detcd_engine::bbolt::Source for Pages {
    type Error = io::Error;

    fn read(&mut self, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
        let mut page = vec![0; bytes];
        self.0.read_exact_at(&mut page, offset).map(|()| page)
    }
}

impl Archived {
    /// The newest state and, if that has compacted what the member's checkpoint holds, the state of the checkpoint.
    pub(super) fn read(&self, checkpoint: Option<(i64, i64)>) -> Result<Vec<Backup>, String> {
        let mut backups = vec![self.read_at(self.target)?];
        if let Some((revision, compacted)) = checkpoint
            && backups[0].revision() > revision
            && backups[0].compacted_revision() > compacted
        {
            match self.read_at(Target::Revision(revision)) {
                Ok(older) => backups.push(older),
                Err(error) => eprintln!("warning: only the newest state of the archive is used: {error}"),
            }
        }
        Ok(backups)
    }

    fn read_at(&self, target: Target) -> Result<Backup, String> {
        let source =
            Source { location: self.location.clone(), target, identity_file: self.identity_file.clone() };
        let file = backup::rebuild(&source)?.file;
        let length = file.metadata().map_err(|error| error.to_string())?.len();
        Backup::open(Pages(Arc::new(file)), length)
    }
}
