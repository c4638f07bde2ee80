//! Decides on what terms a member takes part in its cluster. The server gathers the evidence and acts. Not a stable API.
//!
//! | Question | Decision |
//! | --- | --- |
//! | Does this member found, join, resume, repair or refuse? | [`start::decide`] |
//! | With whose state, and with which term and vote, does a repaired member return? | [`recovery::plan`] |
//! | Which ID does a running member give to one that has no data? | [`rejoin::decide`] |

pub mod recovery;
pub mod rejoin;
pub mod start;

use crate::ids::MemberId;
use crate::request::{Alarm, AlarmKind};

/// Accompanies a CORRUPT alarm when members have committed different data, and stops linearizable reads too. Any other CORRUPT
/// alarm allows them, as in etcd. It is told apart by a reserved ID, because etcd's API has no further alarm type.
pub const TWO_HISTORIES: Alarm = Alarm { kind: AlarmKind::Corrupt, member: MemberId(u64::MAX) };

/// How far a recovery from quorum loss advances the index, the revision and the auth revision.
pub(crate) const RECOVERY_JUMP: u32 = 1_000_000_000;
