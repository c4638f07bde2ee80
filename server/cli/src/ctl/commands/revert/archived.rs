//! Reads the keys of a prefix from a backup archive.

use crate::backup::{self, Location, Source};
use crate::ctl::args::Given;
use crate::ctl::failure::Failure;
use bytes::Bytes;
use detcd_archive::Target;
use detcd_embed::restore::file;
use detcd_member::wire::KeyValue;
use prost::Message;
use std::collections::BTreeMap;

pub(super) struct Archived {
    pub(super) cluster_id: u64,
    pub(super) revision: i64,
    /// In key order.
    pub(super) keys: Vec<KeyValue>,
}

pub(super) fn source(given: &Given) -> Result<Source, Failure> {
    let invalid = |flag: &str, problem: String| Failure::bad_arguments(format!("--{flag}: {problem}"));
    let target = match given.has("to-time") {
        true => Target::TimeMs(
            backup::parse_time(&given.text("to-time")).map_err(|problem| invalid("to-time", problem))?,
        ),
        false => Target::Revision(given.number("to-rev")),
    };
    Ok(Source {
        location: Location::parse(&given.text("archive")).map_err(|problem| invalid("archive", problem))?,
        target,
        identity_file: given.has("identity").then(|| given.text("identity").into()),
    })
}

/// Blocks, and holds the prefix in memory.
pub(super) fn read(source: &Source, prefix: &[u8]) -> Result<Archived, String> {
    let rebuilt = backup::rebuild(source)?;
    let (mut reader, _) = file::open(rebuilt.file)?;
    let mut keys = BTreeMap::new();
    let buckets = reader.buckets().map_err(|error| file::told(error.into()))?;
    for (_, versions) in buckets.into_iter().filter(|(name, _)| name == b"key") {
        // In revision order. A deletion has version 0.
        let mut apply = |_: &[u8], encoded: &[u8]| {
            let kv = KeyValue::decode(Bytes::copy_from_slice(encoded)).map_err(|error| error.to_string())?;
            if kv.version() == 0 {
                keys.remove(kv.key());
            } else if kv.key().starts_with(prefix) {
                keys.insert(kv.key().to_vec(), kv);
            }
            Ok(())
        };
        reader.walk(&versions, &mut apply).map_err(|error| file::told(error.into()))?;
    }
    Ok(Archived {
        cluster_id: rebuilt.cluster_id,
        revision: rebuilt.revision,
        keys: keys.into_values().collect(),
    })
}
