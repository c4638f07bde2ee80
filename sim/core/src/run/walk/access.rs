//! Users, roles and permissions in the random walk. After each change, every user's requests must be
//! permitted exactly if the reference model permits them.

use super::store::LONG_TTL_SECS;
use super::{Walk, require_equal};
use crate::check::conversion;
use crate::workload::client::put;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    Access, AuthChange, AuthRequest, Compare, CompareOperand, CompareResult, DeleteRangeRequest,
    LeaseGrantRequest, LeaseId, LeaseTimeToLiveRequest, Permission, PutLease, PutRequest, RangeRequest,
    Request, Txn, TxnOp,
};
use detcd_proptests::reference;
use detcd_proptests::reference::auth::{Auth, Change, World};
use server_sim::callers::Proof;

const CHANGES: usize = 24;
/// There are few names, so that roles are shared and deleted names return.
const USERS: [&str; 2] = ["ann", "bob"];
const ROLES: [&str; 2] = ["reader", "writer"];
/// Every range begins and ends at one of these, so the keys of the lease lie on its bounds.
const KEYS: [&str; 3] = ["a", "b", "c"];
const LEASE: LeaseId = LeaseId(77);

impl Walk {
    pub(super) async fn change_permissions(&mut self) -> Result<(), String> {
        let (mut model, root) = (Auth::default(), || "root".to_owned());
        for change in [Change::AddUser(root()), Change::GrantRole(root(), root()), Change::Enable] {
            model.change(&change).expect("`enable_auth` has done the same");
        }
        let leased = [self.stream.pick(&KEYS), self.stream.pick(&KEYS)];
        let grant = LeaseGrantRequest { id: LEASE, ttl_secs: LONG_TTL_SECS };
        self.send_valid(self.present[0], Request::LeaseGrant(grant)).await?;
        for key in leased {
            let put = PutRequest { lease: PutLease::Set(LEASE), ..put(&key.into(), Bytes::new()) };
            self.send_valid(self.present[0], Request::Put(put)).await?;
        }
        for _ in 0..CHANGES {
            let (place, change) = (self.any_member(), self.draw_valid_change(&mut model));
            self.send_valid(place, Request::Auth(AuthRequest::Change(change))).await?;
            // Lease requests are authorized by a member's local state.
            self.wait_until_ready().await?;
            for user in USERS {
                self.check_access(&model, user, leased).await?;
            }
        }
        Ok(())
    }

    /// Draws a change that the model accepts, and applies it there.
    fn draw_valid_change(&mut self, model: &mut Auth) -> AuthChange {
        loop {
            let (user, role) = (self.stream.pick(&USERS).to_owned(), self.stream.pick(&ROLES).to_owned());
            let (key, range_end) = self.draw_keys();
            let access = self.stream.pick(&[Access::Read, Access::Write, Access::ReadWrite]);
            let change = match self.stream.index(24) {
                0..4 => AuthChange::UserAdd { name: user, password: None },
                4..8 => AuthChange::RoleAdd(role),
                8..13 => AuthChange::UserGrantRole { user, role },
                13..18 => {
                    let permission = Some(Permission { access, key, range_end });
                    AuthChange::RoleGrantPermission { role, permission }
                }
                18..21 => AuthChange::RoleRevokePermission { role, key, range_end },
                21 => AuthChange::UserRevokeRole { user, role },
                22 => AuthChange::UserDelete(user),
                _ => AuthChange::RoleDelete(role),
            };
            if model.change(&conversion::auth_change(change.clone())).is_some() {
                return change;
            }
        }
    }

    /// Draws a key or a range that is not empty, as `key` and `range_end`.
    fn draw_keys(&mut self) -> (Bytes, Bytes) {
        let (key, other) = (self.stream.pick(&KEYS), self.stream.pick(&KEYS));
        let range_end = if other > key { other } else { self.stream.pick(&["", "\0"]) };
        (key.into(), range_end.into())
    }

    /// Sends one request of each kind as `user`. None of them changes the keys.
    async fn check_access(
        &mut self,
        model: &Auth,
        user: &str,
        leased: [&'static str; 2],
    ) -> Result<(), String> {
        let (world, (key, range_end), place) = (World::of(b"\0abc", 2), self.draw_keys(), self.any_member());
        let may = |is_write, keys: reference::KeyRange| {
            model.refusal(&world, Some((user, model.revision())), is_write, &keys).is_none()
        };
        let may_use_lease =
            |is_write| leased.into_iter().all(|key| may(is_write, reference::KeyRange::one(key)));
        let (range, prev_kv) =
            (KeyRange::parse(key.clone(), range_end.clone()), self.stream.happens(500_000));
        let (one, all) =
            (reference::KeyRange::one(key.clone()), reference::KeyRange::new(key.clone(), range_end));
        let may_change =
            |keys: &reference::KeyRange| may(true, keys.clone()) && (!prev_kv || may(false, keys.clone()));
        let is_nested = self.stream.happens(300_000);
        let untaken = |op| {
            let of = |op| Txn { compares: Vec::new(), success: Vec::new(), failure: vec![op] };
            Request::Txn(if is_nested { of(TxnOp::Txn(of(op))) } else { of(op) })
        };
        let (result, operand) = (CompareResult::Equal, CompareOperand::Version(1));
        let compares = vec![Compare { range: range.clone(), result, operand }];
        let leased_put = PutRequest { lease: PutLease::Set(LEASE), prev_kv, ..put(&key, Bytes::new()) };
        let member = self.run.cluster.handle(place).expect("it is present");
        let member = member.on_behalf_of(Proof::Certificate(user.into()));
        for (request, is_permitted) in [
            (Request::Range(RangeRequest::of(range.clone())), may(false, all.clone())),
            (untaken(TxnOp::Range(RangeRequest::of(range.clone()))), may(false, all.clone())),
            (
                Request::Txn(Txn { compares, success: Vec::new(), failure: Vec::new() }),
                may(false, all.clone()),
            ),
            (untaken(TxnOp::Put(PutRequest { prev_kv, ..put(&key, Bytes::new()) })), may_change(&one)),
            (untaken(TxnOp::Put(leased_put)), may_change(&one) && may_use_lease(true)),
            (untaken(TxnOp::DeleteRange(DeleteRangeRequest { range, prev_kv })), may_change(&all)),
            (
                Request::LeaseTimeToLive(LeaseTimeToLiveRequest { id: LEASE, keys: true }),
                may_use_lease(false),
            ),
            (Request::LeaseKeepAlive(LEASE), may_use_lease(true)),
        ] {
            let result = member.request(request.clone(), false).await.map(drop);
            require_equal((user, request, result, model), result.is_ok(), is_permitted)?;
        }
        Ok(())
    }
}
