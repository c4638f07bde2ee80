//! The ID types of the engine's interface.
//!
//! Raft's `index` and `term` are plain `u64`s and always use those names. The store's `revision` is an `i64`,
//! as in etcd's API. Every identifier is a newtype defined here.

use std::fmt;

/// A member's ID. Never reused. Printed in hex without a prefix, as in etcd.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

/// A witness is identified by the first 40 bits of its ID. The role therefore never changes, and can be
/// derived from the ID alone.
#[doc(hidden)]
impl MemberId {
    const WITNESS_PREFIX: u64 = 0xeeee_eeee_ee00_0000;
    const WITNESS_SUFFIX_MASK: u64 = 0xff_ffff;

    pub fn is_witness(self) -> bool {
        self == self.to_witness()
    }

    #[must_use]
    pub fn to_witness(self) -> MemberId {
        MemberId(MemberId::WITNESS_PREFIX | self.0 & MemberId::WITNESS_SUFFIX_MASK)
    }
}

/// A cluster's ID: a hash of its initial members and its token (etcd's SHA-1 scheme, see `membership`).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u64);

/// Identifies a member's data directory. Chosen at random when the directory is created, so that a member
/// whose disk was wiped cannot vote under its old ID: its peers have recorded the old incarnation. Raft
/// requires votes to be persistent (figure 2).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub u64);

/// A lease's ID. Chosen by the client, or by the receiving member if the client passed 0. May be negative, as
/// in etcd.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub i64);

/// Identifies one grant of a lease. A client may reuse an ID after its lease has ended, and a command that
/// was proposed for the first lease must not affect the second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Grant {
    /// The lease ID that clients use.
    pub lease: LeaseId,
    /// The grant's cluster-wide sequence number, starting at 1. Never reused.
    pub number: u64,
}

/// Uniquely identifies a client request for the lifetime of the cluster. It consists of the receiving member,
/// that member's boot count (which is stored on its disk), and a counter.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    /// The member that received the request from its client.
    pub member: MemberId,
    /// That member's boot count.
    pub boot: u32,
    /// Positive, and increases within a boot.
    pub counter: u64,
}

/// Uniquely identifies a command for the lifetime of the cluster, unless its number is 0. It is stored in the
/// log entry, so that a command forwarded twice is applied once. Commands are numbered separately from
/// requests, because most requests are reads, which should not advance the dedup window.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId {
    /// The member that created the command.
    pub member: MemberId,
    /// That member's boot count.
    pub boot: u32,
    /// Increases within a boot. 0 for internal commands, which no client waits for.
    pub number: u64,
}

/// Identifies a client's gRPC watch stream. Assigned by the server, and local to this member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// Identifies a watcher within its stream. As in etcd, responses use −1 for rejected watches and stream-wide
/// progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId(pub i64);

/// The sequence number of a WAL write. Once a write is persisted, so are all earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PersistId(pub u64);

macro_rules! hex_id {
    ($($id:ident),*) => {$(
        impl fmt::Display for $id {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { write!(f, "{:x}", self.0) }
        }
        impl fmt::Debug for $id {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { write!(f, "{:x}", self.0) }
        }
    )*};
}
hex_id!(MemberId, ClusterId, Incarnation);

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.member, self.boot, self.counter)
    }
}

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Debug for CommandId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.member, self.boot, self.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Logs and error messages use this format.
    #[test]
    fn ids_are_formatted_with_dots() {
        let member = MemberId(0x8e9e_05c5_2164_694d);
        let request = RequestId { member, boot: 2, counter: 30 };
        assert_eq!(request.to_string(), "8e9e05c52164694d.2.30");
        assert_eq!(format!("{request:?}"), "8e9e05c52164694d.2.30");
        let command = CommandId { member, boot: 2, number: 40 };
        assert_eq!(format!("{command:?}"), "8e9e05c52164694d.2.40");
    }
}
