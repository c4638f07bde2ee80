//! Releases and the formats that they can read.
//!
//! During a rolling upgrade, members of two releases run side by side. A release reads all earlier formats
//! but no later ones, so members write the format that the oldest release among them can read. That release
//! is the cluster version (`state::release`).

#[doc(hidden)]
pub mod simulated;

use crate::codec::{DecodeError, Decoder, Encode};
use std::fmt;

/// A release, identified by the major and minor version of etcd that it is compatible with. Patch releases do
/// not change formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    /// The major version, at least 1.
    pub major: u32,
    /// The minor version.
    pub minor: u32,
}

/// The formats of entries and snapshots, each with the release that introduced it, oldest first
/// (docs/data-format.md#format-versioning).
const FORMATS: &[(Release, u8)] = &[(Release::FIRST, 1)];

/// The newest format.
pub const FORMAT_MAX: u8 = FORMATS[FORMATS.len() - 1].1;

impl Release {
    /// The release of this build.
    pub const THIS: Release = Release { major: 3, minor: 7 };
    /// Older than any actual release. It is the cluster version until every member has published its release
    /// (etcd's `MinClusterVersion`).
    pub const FIRST: Release = Release { major: 3, minor: 0 };

    /// The newest format that this release reads. Members write it while this release is the cluster version.
    pub fn format(self) -> u8 {
        if crate::simulation::is_active() && self >= simulated::NEXT {
            return simulated::NEXT_FORMAT;
        }
        let newest = FORMATS.iter().rfind(|(since, _)| *since <= self);
        newest.map_or(FORMATS[0].1, |(_, format)| *format)
    }

    /// Formats the release as a cluster or storage version, with a patch number: `3.7.0`.
    pub fn version(self) -> String {
        format!("{self}.0")
    }

    /// The previous minor release, which is the only valid downgrade target.
    pub fn before(self) -> Option<Release> {
        Some(Release { major: self.major, minor: self.minor.checked_sub(1)? })
    }
}

impl Default for Release {
    fn default() -> Release {
        Release::FIRST
    }
}

/// Formats the release as `3.7`.
impl fmt::Display for Release {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.major, self.minor)
    }
}

/// Encodes a release. `None` is encoded as 0.0.
pub(crate) fn put_release(out: &mut impl Encode, release: Option<Release>) {
    out.put_u32_field(release.map_or(0, |release| release.major));
    out.put_u32_field(release.map_or(0, |release| release.minor));
}

pub(crate) fn read_release(from: &mut Decoder) -> Result<Option<Release>, DecodeError> {
    let release = Release { major: from.u32("release, major")?, minor: from.u32("release, minor")? };
    match release {
        Release { major: 0, minor: 0 } => Ok(None),
        Release { major: 0, minor } => Err(from.error("release", format!("invalid release 0.{minor}"))),
        release => Ok(Some(release)),
    }
}

/// Advice for the operator of a member whose release is too old.
const TOO_OLD_ADVICE: &str = "start it with the release that the other members run; to downgrade the \
     cluster, see docs/upgrades.md#downgrade";

/// A member's stored or received data requires a later release.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TooNew {
    /// The cluster version is newer than this release.
    #[error("the cluster version is {found}, but this member runs release {this}; {TOO_OLD_ADVICE}")]
    Cluster {
        /// The cluster's version.
        found: Release,
        /// The member's release.
        this: Release,
    },
    /// A log entry has a newer format.
    #[error(
        "entry {index} has format {found}, but this member runs release {this}, which reads formats up to {}; \
         {TOO_OLD_ADVICE}",
        this.format()
    )]
    Entry {
        /// The entry's index.
        index: u64,
        /// The entry's format.
        found: u8,
        /// The member's release.
        this: Release,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_are_ordered_by_release() {
        assert!(FORMATS.is_sorted(), "{FORMATS:?}");
        let formats: Vec<u8> = FORMATS.iter().map(|(_, format)| *format).collect();
        assert!(formats.is_sorted(), "{formats:?}");
        assert_eq!((FORMATS[0].0, Release::FIRST.format()), (Release::FIRST, 1));
        assert_eq!(Release::THIS.format(), FORMAT_MAX);
    }

    #[test]
    fn read_release_rejects_invalid_version() {
        let read = |major: u32, minor: u32| {
            let bytes = [major.to_le_bytes(), minor.to_le_bytes()].concat();
            read_release(&mut Decoder::new(bytes.into()))
        };
        assert_eq!(read(3, 7), Ok(Some(Release::THIS)));
        assert_eq!(read(0, 0), Ok(None));
        assert!(read(0, 1).is_err());
    }
}
