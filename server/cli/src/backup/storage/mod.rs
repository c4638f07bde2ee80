//! Opens the storage that `--archive` names.

mod directory;
mod http;
mod s3;

use detcd_archive::{Reporter, Storage};
use directory::Directory;
use s3::S3;
use std::path::PathBuf;
use std::sync::Arc;

/// The value of `--archive`.
#[derive(Clone, Debug)]
pub(crate) struct Location {
    pub(crate) text: String,
    /// Selects the cluster of this data directory, if the archive holds several.
    pub(crate) fingerprint: Option<u64>,
    place: Place,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Place {
    Directory(PathBuf),
    S3 { bucket: String, prefix: String },
}

impl Location {
    /// Rejects what looks like a mistyped URL, which would otherwise become a local directory.
    pub(crate) fn parse(text: &str) -> Result<Location, String> {
        let first = text.split('/').next().unwrap_or_default().trim().to_ascii_lowercase();
        let is_url = first.ends_with(':')
            || first.starts_with("s3:")
            || first.starts_with("s3;")
            || text.starts_with("s3//");
        let place = match (text.strip_prefix("s3://"), text.strip_prefix("file://")) {
            (Some(path), _) if !path.is_empty() && !path.starts_with('/') => {
                let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
                Place::S3 { bucket: bucket.to_owned(), prefix: prefix.to_owned() }
            }
            (_, Some(path)) if !path.is_empty() => Place::Directory(path.into()),
            _ if is_url || text.is_empty() => {
                return Err(
                    "expected s3://BUCKET/PREFIX or a directory; begin a directory of this name with ./"
                        .to_owned(),
                );
            }
            _ => Place::Directory(text.into()),
        };
        Ok(Location { text: text.to_owned(), fingerprint: None, place })
    }

    pub(super) fn open(&self) -> Result<Arc<dyn Storage>, String> {
        let opened = match &self.place {
            Place::Directory(dir) => Directory::open(dir).map(|storage| Arc::new(storage) as _),
            Place::S3 { bucket, prefix } => S3::open(bucket, prefix).map(|storage| Arc::new(storage) as _),
        };
        opened.map_err(|cause| format!("cannot open archive {}: {cause}", self.text))
    }

    /// Creates and locks a directory, or finds out which operations a bucket supports.
    pub(super) async fn open_for_writing(&self, reporter: &dyn Reporter) -> Result<Arc<dyn Storage>, String> {
        let opened = match &self.place {
            Place::Directory(dir) => Directory::create(dir).map(|storage| Arc::new(storage) as _),
            Place::S3 { bucket, prefix } => {
                S3::probe(bucket, prefix, reporter).await.map(|storage| Arc::new(storage) as _)
            }
        };
        opened.map_err(|cause| format!("cannot write to archive {}: {cause}", self.text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistyped_url_is_not_treated_as_directory() {
        let place = |text| Location::parse(text).map(|location| location.place).ok();
        for text in [
            "", "s3:/b", "s3:b", "S3://b", "s3//b", "s3;//b", " s3://b", "s3://", "s3:///b", "gs://b",
            "file:/d",
        ] {
            assert_eq!(place(text), None, "{text}");
        }
        for text in ["d", "./s3:/b", "/s3://b", "s3/b", "backup-12:30"] {
            assert_eq!(place(text), Some(Place::Directory(text.into())));
        }
        assert_eq!(place("file:///d"), Some(Place::Directory("/d".into())));
        assert_eq!(place("s3://b/p/q"), Some(Place::S3 { bucket: "b".to_owned(), prefix: "p/q".to_owned() }));
    }
}
