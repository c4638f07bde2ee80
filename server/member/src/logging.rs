//! Turns the engine's output into log lines, with etcd's wording where scripts depend on it.

mod compactions;
mod elections;
mod health;
mod membership;
mod releases;

pub(crate) use compactions::CompactionLog;
pub(crate) use elections::ElectionLog;
pub(crate) use health::HealthLog;
pub(crate) use membership::MembershipLog;
pub(crate) use releases::ReleaseLog;
