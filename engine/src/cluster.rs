//! Decides on what terms a member takes part in its cluster. The engine and the server gather the evidence and act. Not a stable API.
//!
//! | In the life of a member | Decided by |
//! | --- | --- |
//! | Does it found, join, resume, repair or refuse? | [`start`] |
//! | Which ID does it get if it has no data? | [`rejoin`] |
//! | With whose state, and with which term and vote, does it return from a repair? | [`recovery`] |
//! | Do it and its peers have one [history](crate::history), and equal states? | `integrity` |
//! | Is it ready to serve? | `condition` |
//! | Are the others alive, and what do they support? | `peers`, from the messages that `coordinator` exchanges |
//! | Should another member lead, and which? | `succession` |
//!
//! | Role or condition | Votes | Leads | Serves |
//! | --- | --- | --- | --- |
//! | voter | yes | yes | yes |
//! | learner | no | no | serializable reads, if configured |
//! | witness | yes | no | no data |
//! | resting after a handover | yes | as a last resort | yes |
//! | full disk | yes | as a last resort | whatever needs no space; a follower is not ready while a quorum has room |
//! | damaged, or hung disk | if it can write its WAL | as a last resort | what it can, but it is not ready |
//! | lacks acknowledged entries, or has met a second history | no | no | no |

mod condition;
mod coordinator;
pub(crate) mod integrity;
mod latency;
mod link;
mod peers;
pub mod recovery;
mod rejection;
pub mod rejoin;
mod role;
mod slow_disk;
pub mod start;
mod succession;
mod timing;
mod waits;

pub use condition::{DiskWork, Health};
pub(crate) use coordinator::{Action, Coordinator};
pub use integrity::Evidence;
pub use rejection::Rejection;
pub(crate) use role::Role;
pub use succession::{Handover, HandoverCause};

use crate::ids::MemberId;
use crate::request::{Alarm, AlarmKind};

/// Accompanies a CORRUPT alarm when members have committed different data, and stops linearizable reads too. Any other CORRUPT
/// alarm allows them, as in etcd. It is told apart by a reserved ID, because etcd's API has no further alarm type.
pub const TWO_HISTORIES: Alarm = Alarm { kind: AlarmKind::Corrupt, member: MemberId(u64::MAX) };

/// Both alarms, for a second history that this member has.
pub(crate) fn two_histories(member: MemberId) -> [Alarm; 2] {
    [Alarm { kind: AlarmKind::Corrupt, member }, TWO_HISTORIES]
}
