//! Releases, and what each can read.
//!
//! Members of two releases work side by side while an operator replaces one after the other. A release reads all formats
//! that earlier ones wrote, and no later one; so what is written is what the oldest release among the members can read. The
//! cluster's version says which that is (`state::release`).

#[doc(hidden)]
pub mod simulated;

use crate::codec::{DecodeError, Decoder, Encode};
use std::fmt;

/// A release, by the major and minor version of etcd that it behaves as. Patches change no format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    /// At least 1.
    pub major: u32,
    /// From 0.
    pub minor: u32,
}

/// The formats of entries and snapshots, each with the release that brought it, oldest first
/// (docs/data-format.md#format-versioning).
const FORMATS: &[(Release, u8)] = &[(Release::FIRST, 1)];

/// The newest of them.
pub const FORMAT_MAX: u8 = FORMATS[FORMATS.len() - 1].1;

impl Release {
    /// This one.
    pub const THIS: Release = Release { major: 3, minor: 7 };
    /// Before all that there are: a cluster's version until each member has said its release (etcd's
    /// `MinClusterVersion`).
    pub const FIRST: Release = Release { major: 3, minor: 0 };

    /// The newest format that it reads, and that is written where it is the cluster's version.
    pub fn format(self) -> u8 {
        if crate::simulation::is_active() && self >= simulated::NEXT {
            return simulated::NEXT_FORMAT;
        }
        let newest = FORMATS.iter().rfind(|(since, _)| *since <= self);
        newest.map_or(FORMATS[0].1, |(_, format)| *format)
    }

    /// As the version of a cluster or of a file, which has a patch: `3.7.0`.
    pub fn version(self) -> String {
        format!("{self}.0")
    }

    /// A cluster goes back so far, and no further at once.
    pub fn before(self) -> Option<Release> {
        Some(Release { major: self.major, minor: self.minor.checked_sub(1)? })
    }
}

impl Default for Release {
    fn default() -> Release {
        Release::FIRST
    }
}

/// `3.7`.
impl fmt::Display for Release {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.major, self.minor)
    }
}

/// 0.0 where there is none.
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

/// What to do about a member whose release is too old.
const NEXT_STEP_OF_OLD: &str = "start it with the release that the other members run; to downgrade the \
     cluster, see docs/upgrades.md#downgrade";

/// Why a member cannot go on from what it holds, or with what it is sent: a later release wrote it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TooNew {
    /// The cluster has left this release behind.
    #[error("the cluster version is {found}, but this member runs release {this}; {NEXT_STEP_OF_OLD}")]
    Cluster {
        /// The cluster's version.
        found: Release,
        /// The member's release.
        this: Release,
    },
    /// An entry of the log cannot be read.
    #[error(
        "entry {index} has format {found}, but this member runs release {this}, which reads formats up to {}; \
         {NEXT_STEP_OF_OLD}",
        this.format()
    )]
    Entry {
        /// Its index.
        index: u64,
        /// Its format.
        found: u8,
        /// The member's release.
        this: Release,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_reads_what_earlier_ones_wrote() {
        assert!(FORMATS.is_sorted(), "{FORMATS:?}");
        let formats: Vec<u8> = FORMATS.iter().map(|(_, format)| *format).collect();
        assert!(formats.is_sorted(), "{formats:?}");
        assert_eq!((FORMATS[0].0, Release::FIRST.format()), (Release::FIRST, 1));
        assert_eq!(Release::THIS.format(), FORMAT_MAX);
    }

    #[test]
    fn a_release_that_is_none_is_not_read() {
        let read = |major: u32, minor: u32| {
            let bytes = [major.to_le_bytes(), minor.to_le_bytes()].concat();
            read_release(&mut Decoder::new(bytes.into()))
        };
        assert_eq!(read(3, 7), Ok(Some(Release::THIS)));
        assert_eq!(read(0, 0), Ok(None));
        assert!(read(0, 1).is_err());
    }
}
