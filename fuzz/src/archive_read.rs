//! A backup archive whose segments and manifest have valid checksums and arbitrary fields. Listing, verifying and restoring it
//! must end in an error or in a file that `detcd restore` accepts.

use crate::backup_read::own_file;
use crate::draw::Draw;
use crate::split;
use async_trait::async_trait;
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use detcd_archive::{
    Archive, Clock, Identities, Object, Reporter, Scratch, Storage, StorageError, Target, Upload, rebuild,
    verify,
};
use detcd_engine::bbolt::Reader;
use detcd_engine::etcd_file::Contents;
use flate2::Compression;
use flate2::write::DeflateEncoder;
use futures_util::FutureExt;
use prost::encoding::encode_varint;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, Write};
use std::ops::Range;
use std::sync::Arc;

const BUCKETS: [&str; 6] = ["lease", "auth", "authUsers", "authRoles", "alarm", "key"];

/// Raw data is appended to the message of the last segment, so it can add or replace any field.
pub fn run(input: &[u8]) {
    let (is_raw, body) = split(input);
    let (mut draw, mut objects) = (Draw::new(if is_raw { &[] } else { body }), BTreeMap::new());
    let snapshot = [own_file(), &sha256(own_file())].concat();
    let first_revision = read(&snapshot).revision();
    let (mut revision, mut previous, count) = (first_revision, Vec::new(), 1 + draw.below(4) as i64);
    for number in 1..=count {
        let mut message = segment(&mut draw, number, &previous, &mut revision);
        message.extend(if is_raw && number == count { body } else { &[] });
        let object = seal(&message, 2 - u32::from(draw.byte() == 0xff));
        previous = object[object.len() - 32..].to_vec();
        objects.insert(format!("chains/000001/log/{number:012}.seg"), Bytes::from(object));
    }
    let mut manifest = [nested(2, &position(1)), nested(7, &snapshot[snapshot.len() - 32..])].concat();
    for (tag, usual) in [(3, 1), (4, first_revision), (5, 1000), (6, snapshot.len() as i64), (10, 0), (11, 0)]
    {
        manifest.extend(varint(tag, mostly(&mut draw, usual)));
    }
    objects.insert("chains/000001/snapshots/000000000001.manifest".to_owned(), seal(&manifest, 2).into());
    objects.insert("chains/000001/snapshots/000000000001.db".to_owned(), snapshot.into());
    let archive = Archive {
        location: "archive".to_owned(),
        storage: Arc::new(Objects(objects)),
        identities: Identities::default(),
        clock: Arc::new(Host),
        reporter: Arc::new(Host),
    };
    let targets = [Target::Revision(draw.near(revision)), Target::TimeMs(draw.near(count * 1000))];
    let work = async {
        _ = verify(&archive, &Host).await;
        for target in targets {
            if let Ok(rebuilt) = rebuild(&archive, target, &Host).await {
                assert_eq!(read(rebuilt.file.get_ref()).revision(), rebuilt.revision, "{target:?}");
            }
        }
    };
    // The buffered reads wake their own task between steps.
    let mut work = Box::pin(work);
    while (&mut work).now_or_never().is_none() {}
}

fn read(file: &[u8]) -> Contents {
    let mut reader = Reader::open(file, file.len() as u64).expect("it is a bbolt file");
    Contents::read(&mut reader).expect("it is a snapshot")
}

fn mostly(draw: &mut Draw<'_>, usual: i64) -> i64 {
    if draw.byte() < 0xf0 { usual } else { draw.number() }
}

fn segment(draw: &mut Draw<'_>, number: i64, previous: &[u8], revision: &mut i64) -> Vec<u8> {
    let mut message = [nested(2, &position(number)), nested(3, previous)].concat();
    for (tag, usual) in [(4, *revision), (7, number * 1000), (11, 0), (13, 0), (16, 0)] {
        message.extend(varint(tag, mostly(draw, usual)));
    }
    for _ in 0..draw.below(4) {
        *revision += 1;
        let change = |_| {
            let numbers =
                [(3, *revision), (4, 1), (5, 0)].map(|(tag, usual)| varint(tag, mostly(draw, usual)));
            nested(1, &[nested(1, &draw.key()), nested(2, &draw.value()), numbers.concat()].concat())
        };
        message.extend(nested(5, &(0..1 + *revision % 2).flat_map(change).collect::<Vec<u8>>()));
    }
    if draw.below(4) < 3 {
        let mut cut = Vec::new();
        for (tag, usual) in [(1, number * 1000), (2, 1000), (3, -1), (5, 1), (7, 0)] {
            cut.extend(varint(tag, mostly(draw, usual)));
        }
        for _ in 0..draw.below(3) {
            let bucket = nested(1, BUCKETS[draw.below(BUCKETS.len())].as_bytes());
            cut.extend(nested(6, &[bucket, nested(2, &draw.bytes(10)), nested(3, &draw.bytes(20))].concat()));
        }
        message.extend(nested(6, &cut));
    }
    message
}

fn position(number: i64) -> Vec<u8> {
    [varint(1, 1), varint(2, number)].concat()
}

fn varint(tag: u64, value: i64) -> Vec<u8> {
    let mut out = Vec::new();
    [tag << 3, value.cast_unsigned()].into_iter().for_each(|number| encode_varint(number, &mut out));
    out
}

fn nested(tag: u64, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    [tag << 3 | 2, content.len() as u64].into_iter().for_each(|number| encode_varint(number, &mut out));
    [&out, content].concat()
}

fn sha256(bytes: &[u8]) -> Vec<u8> {
    digest(&SHA256, bytes).as_ref().to_vec()
}

fn seal(message: &[u8], version: u32) -> Vec<u8> {
    let mut encoder =
        DeflateEncoder::new([&b"detcdbak"[..], &version.to_le_bytes()].concat(), Compression::none());
    let content = encoder.write_all(message).and_then(|()| encoder.finish()).expect("it writes to memory");
    [&content[..], &sha256(&content)].concat()
}

struct Objects(BTreeMap<String, Bytes>);

impl Objects {
    fn below<'a>(&'a self, dir: &'a str) -> impl Iterator<Item = (&'a str, &'a Bytes)> {
        self.0
            .iter()
            .filter_map(move |(path, bytes)| Some((path.strip_prefix(dir)?.strip_prefix('/')?, bytes)))
    }
}

#[async_trait]
impl Storage for Objects {
    async fn dirs(&self, dir: &str) -> Result<Vec<String>, StorageError> {
        let names = self.below(dir).filter_map(|(path, _)| Some(path.split_once('/')?.0.to_owned()));
        Ok(names.collect::<BTreeSet<_>>().into_iter().collect())
    }

    async fn list(&self, dir: &str, _: &str) -> Result<Vec<Object>, StorageError> {
        let object = |(name, bytes): (&str, &Bytes)| Object {
            name: name.to_owned(),
            size_bytes: bytes.len() as u64,
            version: String::new(),
        };
        Ok(self.below(dir).map(object).collect())
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes, StorageError> {
        let bytes = self.0.get(path).ok_or(StorageError::NotFound)?;
        Ok(range.map_or_else(|| bytes.clone(), |range| bytes.slice(range.start as usize..range.end as usize)))
    }

    async fn create(&self, path: &str, _: Bytes) -> Result<(), StorageError> {
        panic!("a reader wrote {path}")
    }

    async fn upload(&self, path: &str) -> Result<Box<dyn Upload>, StorageError> {
        panic!("a reader wrote {path}")
    }

    async fn delete(&self, paths: Vec<String>) -> Result<(), StorageError> {
        panic!("a reader deleted {paths:?}")
    }

    async fn free_bytes(&self) -> Option<u64> {
        None
    }
}

struct Host;

#[async_trait]
impl Clock for Host {
    fn wall_ms(&self) -> i64 {
        0
    }

    fn monotonic_ms(&self) -> i64 {
        0
    }

    async fn sleep(&self, _: i64) {}
}

impl Reporter for Host {
    fn say(&self, _: &str) {}

    fn progress(&self, text: &dyn Fn() -> String) {
        text();
    }
}

impl Scratch for Host {
    type Working = Cursor<Vec<u8>>;
    type Output = Cursor<Vec<u8>>;

    fn working(&self) -> io::Result<Self::Working> {
        Ok(Cursor::default())
    }

    fn output(&self) -> io::Result<Self::Output> {
        Ok(Cursor::default())
    }
}
