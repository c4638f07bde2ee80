//! What a member should be: a cluster of one, its leader's clock and its quota.

use crate::mvcc::charged_bytes;
use detcd_engine::ids::LeaseId;
use detcd_engine::request::LeaseTimeToLiveResponse;
use detcd_proptests::reference;
use detcd_proptests::reference::lease::Deadlines;
use detcd_proptests::reference::quota::{NoSpace, Quota};
use detcd_proptests::reference::{Answer, Cluster, Refusal, Write};

/// `--max-txn-ops`, as low as random transactions are large.
pub(crate) const TXN_OPS_MAX: usize = 5;
/// As members raise it with etcd's election timeout.
const TTL_SECS_MIN: i64 = 2;
const LEASES_PER_COMMAND: usize = 10_000;
/// The member's id.
pub(crate) const ME: u64 = 1;

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct Model {
    pub(crate) cluster: Cluster,
    pub(crate) no_space: NoSpace,
    pub(crate) quota: Quota,
    pub(crate) deadlines: Deadlines,
    pub(crate) now_ms: u64,
}

impl Model {
    pub(crate) fn new(quota_bytes: u64) -> Model {
        Model {
            cluster: Cluster::default(),
            no_space: NoSpace::default(),
            quota: Quota { bytes: quota_bytes },
            deadlines: Deadlines::default(),
            now_ms: 0,
        }
    }

    pub(crate) fn write(&mut self, write: &Write) -> Result<Answer, Refusal> {
        self.write_all(std::slice::from_ref(write)).pop().expect("one for each").map(|(answer, _)| answer)
    }

    /// Writes by clients who ask at one time: all are admitted, or not, before any is applied. What each is answered, and the
    /// revision behind it.
    pub(crate) fn write_all(&mut self, writes: &[Write]) -> Vec<Result<(Answer, i64), Refusal>> {
        let charged_bytes = charged_bytes(&self.cluster.store);
        let mut admitted = Vec::new();
        for write in writes {
            let checked = match write {
                Write::Txn(txn) => reference::txn::check(txn, TXN_OPS_MAX).map(|()| write.clone()),
                Write::LeaseGrant(id, ttl_secs) => Ok(Write::LeaseGrant(*id, (*ttl_secs).max(TTL_SECS_MIN))),
                _ => Ok(write.clone()),
            };
            let checked = checked.and_then(|write| self.no_space.admit(&write).map(|()| write));
            admitted.push(checked.map(|write| {
                let has_room = self.quota.admits(&write, charged_bytes);
                (write, has_room)
            }));
        }
        let apply = |write: Result<(Write, bool), Refusal>| match write? {
            (write, true) => self.apply_write(&write).map(|answer| (answer, self.cluster.store.revision())),
            (_, false) => {
                self.no_space.raised_by.insert(ME);
                Err(Refusal::NoSpace)
            }
        };
        admitted.into_iter().map(apply).collect()
    }

    fn apply_write(&mut self, write: &Write) -> Result<Answer, Refusal> {
        self.no_space.admit(write)?;
        let answer = self.cluster.apply(write)?;
        match write {
            Write::LeaseGrant(id, _) => {
                let lease = *self.cluster.leases.get(*id).expect("granted just now");
                self.deadlines.granted(&lease, self.now_ms);
            }
            Write::LeaseRevoke(id) => self.deadlines.ended(*id),
            _ => {}
        }
        Ok(answer)
    }

    /// What a client is told who raises the alarm or disarms it.
    pub(crate) fn raise_no_space(&mut self, member: u64, is_raised: bool) -> Vec<u64> {
        let was_raised = self.no_space.raised_by.contains(&member);
        if is_raised {
            self.no_space.raised_by.insert(member);
        } else {
            self.no_space.raised_by.remove(&member);
        }
        if is_raised || was_raised { vec![member] } else { Vec::new() }
    }

    /// The member starts anew and leads.
    pub(crate) fn restart(&mut self) {
        self.deadlines = Deadlines::default();
        self.deadlines.elect(self.now_ms, 1_000, &self.cluster.leases);
    }

    /// Time goes on to `now_ms`, all at once.
    pub(crate) fn pass(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        for (id, _) in self.deadlines.take_due(now_ms, LEASES_PER_COMMAND) {
            self.cluster.revoke(id).expect("a lease that is due is there");
            self.deadlines.ended(id);
        }
        for (id, number, left_secs) in self.deadlines.take_checkpoints(now_ms) {
            self.cluster.leases.record(id, number, Some(left_secs));
        }
    }

    pub(crate) fn keep_alive(&mut self, id: i64) -> i64 {
        let Some(lease) = self.cluster.leases.get(id).copied() else { return 0 };
        if self.deadlines.needs_clearing(id) {
            self.deadlines.clearing(id);
            self.cluster.leases.record(id, lease.number, None);
        }
        if self.deadlines.renew(id, self.now_ms) { lease.ttl_secs } else { 0 }
    }

    pub(crate) fn time_to_live(&self, id: i64, with_keys: bool) -> LeaseTimeToLiveResponse {
        let (lease, left_ms) = (self.cluster.leases.get(id), self.deadlines.remaining_ms(id, self.now_ms));
        let (Some(lease), Some(left_ms)) = (lease, left_ms) else {
            return LeaseTimeToLiveResponse {
                id: LeaseId(id),
                ttl_secs: -1,
                granted_ttl_secs: 0,
                keys: Vec::new(),
            };
        };
        let keys = if with_keys { self.cluster.keys_of(id) } else { Vec::new() };
        LeaseTimeToLiveResponse {
            id: LeaseId(id),
            ttl_secs: i64::try_from(left_ms / 1000).expect("a TTL"),
            granted_ttl_secs: lease.ttl_secs,
            keys: keys.into_iter().map(|is| is.key).collect(),
        }
    }
}
