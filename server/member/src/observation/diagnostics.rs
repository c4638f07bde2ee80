//! The state behind `top`, `history` and `doctor`, which a member's handles share. No other request depends
//! on it.

use crate::clock::{BoxFuture, steady_ms};
use crate::observation::activity::Activity;
use crate::observation::timeline::Timeline;
use crate::pb::detcdpb::{Configuration, MemberReport};
use crate::storage::at_rest::FilesAtRest;
use detcd_engine::membership::Member;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::{fmt, io};

/// The error message for a caller from outside the cluster.
pub(crate) const UNKNOWN_CALLER: &str = "unknown cluster, member or incarnation";
/// The error message for a request that only a later release supports.
pub(crate) const UNKNOWN_REQUEST: &str = "unknown request";

/// Describes the program that hosts the member.
pub trait Describe: Send + Sync + fmt::Debug {
    /// The program's flags and current certificates.
    fn configuration(&self) -> Configuration;

    /// The addresses on which this host's etcd listens, other than those that this member takes over. May
    /// block.
    #[doc(hidden)]
    fn other_listeners(&self) -> OtherListeners {
        OtherListeners::default()
    }
}

/// Listen addresses of etcd that a cutover would not take over.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct OtherListeners {
    pub certain: Vec<String>,
    /// Addresses on which etcd, or another process of the same OS user, listens for an unknown purpose.
    pub possible: Vec<String>,
}

/// Requests a report from another member.
pub(crate) trait ReportClient: Send + Sync {
    fn report_of<'a>(&'a self, peer: &'a Member, interval_ms: u32)
    -> BoxFuture<'a, io::Result<MemberReport>>;
}

#[derive(Debug, Default)]
pub(crate) struct Diagnostics {
    pub(crate) activity: Arc<Activity>,
    pub(crate) peers: OnceLock<Weak<dyn ReportClient>>,
    pub(crate) host: OnceLock<(Box<dyn Describe>, FilesAtRest)>,
    timeline: Mutex<Timeline>,
    pub(crate) future_watches: crate::line_limit::LineLimit,
}

impl Diagnostics {
    pub(crate) fn timeline(&self) -> MutexGuard<'_, Timeline> {
        self.timeline.lock().expect("no panic while it is held")
    }

    /// Records an archiver's progress. Its next report is due within two intervals, because it reports each
    /// backup only when it starts the next one.
    pub(crate) fn archived(&self, age_ms: u32, interval_ms: u32) {
        self.backed_up(age_ms);
        self.timeline().archive_due_ms = Some(steady_ms() - i64::from(age_ms) + 2 * i64::from(interval_ms));
    }

    /// Records that a backup of this age exists.
    pub(crate) fn backed_up(&self, age_ms: u32) {
        let mut timeline = self.timeline();
        timeline.backup_ms = timeline.backup_ms.max(Some(steady_ms() - i64::from(age_ms)));
    }
}
