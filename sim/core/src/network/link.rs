//! Directed links between members, which are identified by index.

use serde::{Deserialize, Serialize};

/// One direction between two members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Link {
    /// The index of the sender.
    pub from: usize,
    /// The index of the receiver.
    pub to: usize,
}

impl Link {
    /// Returns all directed links in a cluster of this size.
    pub fn all(members: usize) -> impl Iterator<Item = Link> {
        let pairs = (0..members).flat_map(move |from| (0..members).map(move |to| Link { from, to }));
        pairs.filter(|link| link.from != link.to)
    }
}
