//! The commands of `detcd util`, which operate on files without a running member.

use crate::ctl::command::{Call, Command, Does, PLAIN, Work};
use crate::ctl::failure::{BAD_FEATURE, Failure};
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::formats::{Answer, FileHash, FileStatus, Format, Rows, rendered};
use crate::ctl::go_format::system_error;
use crate::ctl::output;
use crate::restore;
use detcd_embed::restore::file;
use detcd_engine::etcd_file::HashKv;
use detcd_engine::ids::ClusterId;
use detcd_engine::membership::InitialCluster;
use detcd_member::wire::KeyValue;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const RESTORE_FLAGS: &[Flag] = &[
    Flag::new(Kind::Count, "bump-revision", "0", "Add N to the revision; requires --mark-compacted"),
    Flag::text("data-dir", "", "Data directory to create [default: NAME.etcd]"),
    Flag::text("initial-advertise-peer-urls", "", "Peer URLs of this member"),
    Flag::text("initial-cluster", "", "Members of the new cluster, as NAME=URL,..."),
    Flag::text("initial-cluster-token", "", "Token that distinguishes the new cluster from others"),
    Flag::new(Kind::Count, "initial-memory-map-size", "0", "Ignored: detcd does not memory-map the file"),
    Flag::switch("mark-compacted", "Compact at the bumped revision; requires --bump-revision"),
    Flag::text("name", "", "Name of this member [default: default]"),
    Flag::switch("skip-hash-check", "Accept a missing or wrong checksum"),
    Flag::text("wal-dir", "", "Separate directory for the WAL"),
];

pub(in crate::ctl) const SNAPSHOT: Command = Command {
    name: "snapshot",
    about: "Inspect and restore snapshot files",
    does: Does::Choose(&[&RESTORE, &STATUS]),
    ..PLAIN
};

pub(super) const RESTORE: Command = Command {
    name: "restore",
    takes: "[flags] FILE",
    about: "Create the data directory of a member of a new cluster, like `detcd restore`",
    flags: RESTORE_FLAGS,
    does: Does::Work(|call| Box::pin(restore(call))),
    ..PLAIN
};

pub(super) const STATUS: Command = Command {
    name: "status",
    takes: "FILE",
    about: "Print a snapshot's hash, revision, key count, size and version",
    does: Does::Work(|call| Box::pin(status(call))),
    ..PLAIN
};

pub(in crate::ctl) const HASHKV: Command = Command {
    name: "hashkv",
    takes: "[flags] FILE",
    about: "Print the hash of a snapshot's keys, comparable with `endpoint hashkv`",
    flags: &[Flag::number("rev", "Revision to hash (0: latest)")],
    does: Does::Work(|call| Box::pin(hash(call))),
    ..PLAIN
};

pub(in crate::ctl) const DEFRAG: Command = Command {
    name: "defrag",
    takes: "[flags]",
    about: "Do nothing and succeed: detcd data directories need no defragmentation",
    flags: &[Flag::text("data-dir", "", "Data directory of a stopped member")],
    does: Does::Work(|call| Box::pin(defragment(call))),
    ..PLAIN
};

pub(in crate::ctl) const MIGRATE: Command = Command {
    name: "migrate",
    takes: "[flags]",
    about: "Not supported: detcd reads the previous release's data directly",
    flags: &[
        Flag::text("data-dir", "", "Ignored"),
        Flag::switch("force", "Ignored"),
        Flag::text("target-version", "", "Ignored"),
    ],
    does: Does::Work(|_| {
        refuse(
            "detcd data directories do not need offline migration",
            "to downgrade, run `detcd ctl downgrade enable VERSION` first; to move from etcd, use `detcd migrate`",
        )
    }),
    ..PLAIN
};

pub(super) async fn defragment(call: Call) -> Result<(), Failure> {
    let dir = PathBuf::from(call.given.text("data-dir"));
    if !call.given.has("data-dir") {
        return Err(Failure::error(r#"required flag(s) "data-dir" not set"#));
    }
    if !dir.join("member/meta").exists() {
        return Err(Failure::error(format!(
            "Failed to defragment etcd data[{}] (not a detcd data directory)",
            dir.display()
        ))
        .hint("for a directory of etcd, use etcd's own `etcdutl defrag`"));
    }
    eprintln!("finished defragmenting directory {}: nothing to do", dir.display());
    Ok(())
}

fn refuse(text: &'static str, hint: &'static str) -> Work {
    Box::pin(async move { Err(Failure::error(text).hint(hint)) })
}

fn print(call: &Call, rows: Rows) -> Result<(), Failure> {
    let format = Format::named(&call.given.text("write-out"));
    let format = format.ok_or_else(|| Failure::new(BAD_FEATURE, "unsupported output format"))?;
    if format == Format::Protobuf {
        return Err(Failure::new(BAD_FEATURE, "protobuf not supported as output format"));
    }
    output::write(&rendered(&Answer::Rows(rows), format, false)?)
}

/// The only word, which names a file that is there.
fn path(call: &Call, missing: Failure) -> Result<PathBuf, Failure> {
    let [path] = call.given.plain.as_slice() else { return Err(missing) };
    let path = PathBuf::from(String::from_utf8_lossy(path).into_owned());
    let found = std::fs::metadata(&path);
    found.map_err(|error| Failure::error(format!("stat {}: {}", path.display(), system_error(&error))))?;
    Ok(path)
}

async fn status(call: Call) -> Result<(), Failure> {
    let path = path(&call, Failure::bad_arguments("snapshot status requires exactly one argument"))?;
    print(&call, Rows::FileStatus(look_at(&path).map_err(Failure::error)?))
}

/// The hash is of every name, key and value in the file.
fn look_at(path: &Path) -> Result<FileStatus, String> {
    let (mut reader, bytes) = file::open(std::fs::File::open(path).map_err(|error| error.to_string())?)?;
    let (mut hash, mut revision, mut version, mut keys) = (0, 0, String::new(), BTreeSet::new());
    for (name, bucket) in reader.buckets().map_err(|error| file::told(error.into()))? {
        hash = crc32c::crc32c_append(hash, &name);
        let mut visit = |key: &[u8], value: &[u8]| {
            hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, key), value);
            if name == b"meta" && key == b"storageVersion" {
                version = String::from_utf8_lossy(value).into_owned();
            }
            if name == b"key" {
                let main = key.first_chunk().ok_or("a key in the key bucket is not a revision")?;
                revision = i64::from_be_bytes(*main);
                let pair = KeyValue::decode(value).map_err(|error| error.to_string())?;
                // What ends with a letter is a deletion.
                if key.ends_with(b"t") && key.len() == 18 {
                    keys.remove(pair.key());
                } else {
                    keys.insert(pair.key().to_vec());
                }
            }
            Ok(())
        };
        reader.walk(&bucket, &mut visit).map_err(|error| file::told(error.into()))?;
    }
    Ok(FileStatus { hash, revision, keys: keys.len(), bytes, version })
}

async fn hash(call: Call) -> Result<(), Failure> {
    let received = call.given.plain.len();
    let path = path(&call, Failure::error(format!("accepts 1 arg(s), received {received}")))?;
    let contents = file::read_paged(&path, true).map_err(Failure::error)?;
    // Who its members are says nothing of its keys.
    let nobody = InitialCluster { members: BTreeMap::new(), id: ClusterId(0) };
    let state = contents.into_state(&nobody).map_err(Failure::error)?;
    let hash = HashKv::begin(state.store().current(), call.given.number("rev"));
    let hash = hash.map_err(|error| Failure::error(error.to_string()))?.finish();
    let (revision, compacted_revision) = (hash.revision, hash.compacted_revision);
    print(&call, Rows::FileHash(FileHash { hash: hash.crc, revision, compacted_revision }))
}

async fn restore(call: Call) -> Result<(), Failure> {
    let [path] = call.given.plain.as_slice() else {
        return Err(Failure::bad_arguments("snapshot restore requires exactly one argument"));
    };
    let flags = RESTORE_FLAGS.iter().filter(|flag| call.given.has(flag.name));
    let mut words: Vec<String> =
        flags.map(|flag| format!("--{}={}", flag.name, call.given.text(flag.name))).collect();
    words.extend(["--".to_owned(), String::from_utf8_lossy(path).into_owned()]);
    let seed = call.seed;
    let restored =
        tokio::task::spawn_blocking(move || restore::run_for(words, seed)).await.expect("it does not panic");
    eprintln!("{}", restored.map_err(Failure::error)?);
    Ok(())
}
