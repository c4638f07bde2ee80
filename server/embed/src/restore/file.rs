//! Reads a snapshot file. One thread verifies the checksum while another decodes the pages.

use crate::status_line;
use aws_lc_rs::digest::{Context, SHA256};
use detcd_engine::bbolt::{ReadError, Reader, Source};
use detcd_engine::etcd_file::{Contents, ImportError, ValuePass};
use detcd_engine::storage::FlushChunk;
use detcd_member::disk::data_dir::OLD_PLACEHOLDER;
use indicatif::ProgressBar;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::mpsc;
use std::thread;

/// How much is read at once for the checksum.
const READ_BYTES: usize = 1024 * 1024;
/// Between the thread that reads values and the one that writes them.
const QUEUED_CHUNKS: usize = 16;
/// Length of the checksum, behind the pages.
const CHECKSUM_BYTES: u64 = 32;
/// Every size of a page is a multiple of it: what is left over tells whether there is a checksum, as for etcd's tools.
const SECTOR_BYTES: u64 = 512;

const LIKE_PLACEHOLDER: &str =
    "like member/snap/db of a detcd member, which holds no data; make backups with `etcdctl snapshot save`";
/// The remedy for a corrupt file.
const NEXT_STEP: &str = "nothing was written; use a different backup, or save a new snapshot";
/// etcd's tool opens a file to write in it, and leaves the checksum as it was.
const REWRITTEN: &str = "if `etcdutl hashkv` was run on the file, it invalidated the checksum: pass --skip-hash-check \
                         (`detcd util hashkv` does not modify files)";

/// Reads a file whole. Errors name it, and where it is damaged the page, and what to do.
pub fn read(path: &Path, skips_hash_check: bool) -> Result<Contents, String> {
    read_with(path, skips_hash_check, Contents::read)
}

/// Like `read`, but leaves the values in the file, for `stream_values`.
pub fn read_paged(path: &Path, skips_hash_check: bool) -> Result<Contents, String> {
    read_with(path, skips_hash_check, Contents::read_paged)
}

/// Reads the values of a file on another thread. A failure is the last item.
pub(crate) fn stream_values(
    path: &Path,
    pass: ValuePass,
) -> impl Iterator<Item = io::Result<FlushChunk>> + use<> {
    let ((sender, chunks), path) = (mpsc::sync_channel(QUEUED_CHUNKS), path.to_owned());
    thread::spawn(move || {
        let read = || {
            let (file, length) = open_file(&path).map_err(|error| error.to_string())?;
            let length = pages_length(length, true)?;
            let pages = Pages { file, progress: status_line::bytes("copying values", length) };
            let mut reader = Reader::open(pages, length).map_err(|error| told(error.into()))?;
            pass.read(&mut reader, |chunk| sender.send(Ok(chunk)).map_err(|error| error.to_string()))
                .map_err(told)
        };
        if let Err(problem) = read() {
            // If the receiver is gone, it has its own error to report.
            _ = sender.send(Err(io::Error::other(format!("{}: {problem}", path.display()))));
        }
    });
    chunks.into_iter()
}

fn read_with(
    path: &Path,
    skips_hash_check: bool,
    decode: fn(&mut Reader<Pages>) -> Result<Contents, ImportError<io::Error>>,
) -> Result<Contents, String> {
    let named = |problem: String| format!("{}: {problem}", path.display());
    let (file, length) = open_file(path).map_err(|error| named(error.to_string()))?;
    let pages_length = pages_length(length, skips_hash_check).map_err(named)?;
    let pages = file.try_clone().map_err(|error| named(error.to_string()))?;
    let (checked, contents) = thread::scope(|scope| {
        let checking = (!skips_hash_check).then(|| scope.spawn(|| check(&file, pages_length)));
        let contents = Reader::open(Pages::of(pages, pages_length), pages_length)
            .map_err(ImportError::from)
            .and_then(|mut reader| decode(&mut reader));
        (checking.map_or(Ok(()), |checking| checking.join().expect("it does not panic")), contents)
    });
    // A wrong checksum says more than what is wrong with some page because of it.
    checked.map_err(|problem| format!("{problem}: {}; {NEXT_STEP}; {REWRITTEN}", path.display()))?;
    contents.map_err(|error| named(told(error)))
}

/// Opens a file to read its buckets, after verifying its checksum if it has one. Also returns its length without the checksum.
pub fn open(file: File) -> Result<(Reader<Pages>, u64), String> {
    let length = file.metadata().map_err(|error| error.to_string())?.len();
    let pages_length = pages_length(length, true)?;
    if pages_length < length {
        check(&file, pages_length).map_err(|problem| {
            format!("{problem}: the snapshot is corrupt, or `etcdutl hashkv` has rewritten it")
        })?;
    }
    let reader = Reader::open(Pages::of(file, pages_length), pages_length);
    Ok((reader.map_err(|error| told(error.into()))?, pages_length))
}

/// A bucket's keys and values.
pub(crate) type Entries = Vec<(Vec<u8>, Vec<u8>)>;

/// Reads small buckets by name. A missing one is empty.
pub fn buckets<const N: usize>(file: File, names: [&str; N]) -> Result<[Entries; N], String> {
    let ((mut reader, _), mut all) = (open(file)?, names.map(|_| Vec::new()));
    for (name, bucket) in reader.buckets().map_err(|error| told(error.into()))? {
        let Some(index) = names.iter().position(|wanted| wanted.as_bytes() == name) else { continue };
        let mut collect = |key: &[u8], value: &[u8]| {
            all[index].push((key.to_vec(), value.to_vec()));
            Ok(())
        };
        reader.walk(&bucket, &mut collect).map_err(|error| told(error.into()))?;
    }
    Ok(all)
}

fn open_file(path: &Path) -> io::Result<(File, u64)> {
    let file = File::open(path).map_err(|error| match path.metadata() {
        Ok(found) if found.file_type().is_socket() => {
            io::Error::other(format!("it is a socket, {LIKE_PLACEHOLDER}"))
        }
        _ => error,
    })?;
    let metadata = file.metadata()?;
    if metadata.is_dir() {
        return Err(io::Error::other(
            "it is a directory, not a snapshot file; to restore an archive, run `detcd recover restore --archive`",
        ));
    }
    Ok((file, metadata.len()))
}

/// Why it cannot be read, in words.
pub fn told(error: ImportError<io::Error>) -> String {
    match error {
        ImportError::Read(ReadError::Source(error)) => error.to_string(),
        ImportError::Read(ReadError::Damaged(damage)) => format!("{damage}; {NEXT_STEP}"),
        ImportError::Content(problem) => format!("{problem}; nothing was written"),
    }
}

/// The length of the file without its checksum.
fn pages_length(length: u64, skips_hash_check: bool) -> Result<u64, String> {
    if length == OLD_PLACEHOLDER.len() as u64 {
        return Err(format!("the file has {length} bytes, {LIKE_PLACEHOLDER}"));
    }
    if length % SECTOR_BYTES == CHECKSUM_BYTES {
        return Ok(length - CHECKSUM_BYTES);
    }
    if skips_hash_check {
        return Ok(length);
    }
    Err(format!(
        "snapshot checksum not found in {length} bytes: the file is truncated, or was copied from a data directory \
         (in that case, pass --skip-hash-check); nothing was written"
    ))
}

/// Whether the checksum behind the pages is theirs. As etcdutl says it, which scripts look for.
fn check(file: &File, pages_length: u64) -> Result<(), String> {
    let read = |offset: u64, bytes: usize| read_at(file, offset, bytes).map_err(|error| error.to_string());
    let mut sha256 = Context::new(&SHA256);
    let mut at = 0;
    while at < pages_length {
        let piece = read(at, READ_BYTES.min(usize::try_from(pages_length - at).unwrap_or(READ_BYTES)))?;
        sha256.update(&piece);
        at += piece.len() as u64;
    }
    let stored = read(pages_length, CHECKSUM_BYTES as usize)?;
    let computed = sha256.finish();
    if stored != computed.as_ref() {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        return Err(format!("expected sha256 {}, got {}", hex(&stored), hex(computed.as_ref())));
    }
    Ok(())
}

fn read_at(file: &File, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
    let mut found = vec![0; bytes];
    file.read_exact_at(&mut found, offset)?;
    Ok(found)
}

/// The file as its pages lie there.
#[derive(Debug)]
pub struct Pages {
    file: File,
    progress: ProgressBar,
}

impl Pages {
    fn of(file: File, length: u64) -> Pages {
        Pages { file, progress: status_line::bytes("reading", length) }
    }
}

impl Source for Pages {
    type Error = io::Error;

    fn read(&mut self, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
        self.progress.inc(bytes as u64);
        read_at(&self.file, offset, bytes)
    }
}
