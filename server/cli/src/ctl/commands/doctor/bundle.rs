//! The support archive. It is built only from the diagnosis and from `/metrics`, which have no keys, values or secrets.

use super::{consult, print};
use crate::ctl::failure::Failure;
use crate::ctl::session::Session;
use detcd_member::clock::unix_secs;
use detcd_member::disk::durable::{self, Existing};
use detcd_member::pb::detcdpb::{DiagnoseResponse, ExaminedMember};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

pub(super) struct Bundle {
    path: PathBuf,
    file: NamedTempFile,
}

fn failure(path: &Path, error: &io::Error) -> Failure {
    // The error's own text would name the temporary file.
    let cause = match error.kind() {
        io::ErrorKind::NotFound => "its directory does not exist".to_owned(),
        kind => kind.to_string(),
    };
    Failure::error(format!("cannot write {}: {cause}", path.display())).hint("pass another path to --bundle")
}

impl Bundle {
    /// Fails before anything is measured if the file cannot be written.
    pub(super) fn create(path: PathBuf) -> Result<Bundle, Failure> {
        let dir = crate::backup::check_new(&path).map_err(Failure::error)?;
        Ok(Bundle { file: NamedTempFile::new_in(dir).map_err(|error| failure(&path, &error))?, path })
    }

    pub(super) async fn write(self, session: &Session, diagnosis: &DiagnoseResponse) -> Result<(), Failure> {
        let mut files = vec![("doctor.json".to_owned(), format!("{:#}\n", print::as_json(diagnosis)))];
        let report =
            |member: &ExaminedMember| (format!("members/{:x}.txt", member.id), format!("{member:#?}\n"));
        files.extend(diagnosis.members.iter().map(report));
        let mut urls: BTreeSet<String> = session.settings.urls()?.into_iter().map(|url| url.text).collect();
        urls.extend(diagnosis.members.iter().filter_map(|member| member.client_urls.first().cloned()));
        let scrape = async |url: &String| {
            let metrics = async { consult::metrics(&session.at(url)?).await }.await;
            let name = url.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
            (format!("metrics/{name}.txt"), metrics.unwrap_or_else(|failure| format!("# {}\n", failure.text)))
        };
        files.extend(join_all(urls.iter().map(scrape)).await);
        let Bundle { path, file } = self;
        pack(file, &files, &path).map_err(|error| failure(&path, &error))?;
        eprintln!("Wrote {}.", path.display());
        Ok(())
    }
}

fn pack(file: NamedTempFile, files: &[(String, String)], path: &Path) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(unix_secs());
        archive.append_data(&mut header, format!("detcd-doctor/{name}"), text.as_bytes())?;
    }
    let file = archive.into_inner()?.finish()?;
    durable::publish(file.as_file(), file.path(), path, Existing::Keep)
}
