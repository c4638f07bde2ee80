//! A fictitious next release with its own format, so that the simulator can upgrade and downgrade a cluster.
//! Its entries end with an extra byte, and its snapshot header has an extra field. It exists only in
//! simulations.

use super::{FORMAT_MAX, Release};
use crate::simulation;

/// The release after this one.
pub const NEXT: Release = Release { minor: Release::THIS.minor + 1, ..Release::THIS };

pub(super) const NEXT_FORMAT: u8 = FORMAT_MAX + 1;

/// The newest release whose data this build reads.
pub(crate) fn newest_release() -> Release {
    if simulation::is_active() { NEXT } else { Release::THIS }
}

pub(crate) fn is_next_format(format: u8) -> bool {
    simulation::is_active() && format == NEXT_FORMAT
}
