//! Decides how a member participates in its cluster. The engine and the server collect the inputs and carry
//! out the decisions. Not a stable API.
//!
//! | Decision | Module |
//! | --- | --- |
//! | Whether to bootstrap, join, resume, repair or refuse to start | [`start`] |
//! | Which ID a member without data gets | [`rejoin`] |
//! | Which state, term and vote a member has after a repair | [`recovery`] |
//! | Whether the members share one [history](crate::history) and have equal states | `integrity` |
//! | Whether the member is ready to serve | `condition` |
//! | Which peers are alive, and what they support | `peers`, using the messages of `coordinator` |
//! | Whether to transfer leadership, and to which member | `succession` |
//!
//! | Role or condition | Votes | Leads | Serves |
//! | --- | --- | --- | --- |
//! | voter | yes | yes | yes |
//! | learner | no | no | serializable reads, if configured |
//! | witness | yes | no | no data |
//! | in the cooldown after a handover | yes | as a last resort | yes |
//! | full disk | yes | as a last resort | if no space is needed; a follower in a full minority is unready |
//! | corrupt or hung disk | if it can write its WAL | as a last resort | best effort, but is not ready |
//! | lacks acknowledged entries, or has detected a second history | no | no | no |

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

/// The alarm that marks a fork: it is raised along with a CORRUPT alarm when members have committed different
/// data. Unlike other CORRUPT alarms, which allow linearizable reads as in etcd, it blocks them too. It is
/// distinguished by a reserved member ID, because etcd's API has no other alarm type.
pub const TWO_HISTORIES: Alarm = Alarm { kind: AlarmKind::Corrupt, member: MemberId(u64::MAX) };

/// The two alarms to raise when `member` has a second history.
pub(crate) fn divergence_alarms(member: MemberId) -> [Alarm; 2] {
    [Alarm { kind: AlarmKind::Corrupt, member }, TWO_HISTORIES]
}
