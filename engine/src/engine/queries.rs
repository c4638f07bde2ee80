//! The requests that only read the state, and their authorization. The engine decides when the state is
//! recent enough.

use crate::effects::ReadQuery;
use crate::peer_message::LeaseRequest;
use crate::release::Release;
use crate::request::{
    Alarm, AlarmKind, AuthRead, AuthRequest, AuthResponse, Caller, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, RequestError, Response,
};
use crate::state::State;

type QueryResult = Result<Response, RequestError>;

pub(super) fn member_list(state: &State, caller: &Caller) -> QueryResult {
    state.authorize_any_user(caller)?;
    Ok(Response::MemberList(state.members().values().cloned().collect()))
}

pub(super) fn alarm_list(
    state: &State,
    mut alarms: Vec<Alarm>,
    caller: &Caller,
    kind: Option<AlarmKind>,
) -> QueryResult {
    state.authorize_any_user(caller)?;
    alarms.retain(|alarm| kind.is_none_or(|kind| alarm.kind == kind));
    Ok(Response::Alarm(alarms))
}

pub(super) fn validate_downgrade(state: &State, caller: &Caller, to: Release) -> QueryResult {
    state.authorize_administrator(caller)?;
    state.admits_downgrade(to)?;
    Ok(Response::Downgrade(state.cluster_version()))
}

/// Describes a lease. `left_ms` is the time until its deadline, if the leader tracks one.
pub(super) fn time_to_live(
    state: &State,
    request: LeaseTimeToLiveRequest,
    left_ms: Option<u64>,
) -> LeaseTimeToLiveResponse {
    let LeaseTimeToLiveRequest { id, keys: with_keys } = request;
    let (Some(lease), Some(left_ms)) = (state.leases.get(id), left_ms) else {
        return LeaseTimeToLiveResponse { id, ttl_secs: -1, granted_ttl_secs: 0, keys: Vec::new() };
    };
    let keys = if with_keys { state.leases.keys(id).cloned().collect() } else { Vec::new() };
    let ttl_secs = (left_ms / 1000).cast_signed();
    LeaseTimeToLiveResponse { id, ttl_secs, granted_ttl_secs: lease.granted_ttl_secs, keys }
}

/// Serves an auth request for which `auth::is_served_locally` is true.
pub(super) fn serve_auth(state: &State, caller: &Caller, request: &AuthRequest) -> QueryResult {
    let answer = match request {
        AuthRequest::PasswordOf(name) => state.auth().password_of(name).map(AuthResponse::Password),
        AuthRequest::MayAdminister => state.authorize_administrator(caller).map(|()| AuthResponse::Done),
        AuthRequest::IsSomebody => state.authorize_any_user(caller).map(|()| AuthResponse::Done),
        AuthRequest::Change(_) | AuthRequest::Authenticate(_) | AuthRequest::Read(_) => {
            unreachable!("{request:?} is answered once it is confirmed or applied")
        }
    };
    answer.map(Response::Auth)
}

pub(super) fn read_auth(state: &State, caller: &Caller, read: &AuthRead) -> QueryResult {
    state.authorize_auth_read(caller, read)?;
    state.auth().read(read).map(Response::Auth)
}

pub(super) fn authorize_read(state: &State, caller: &Caller, query: &ReadQuery) -> Result<(), RequestError> {
    match query {
        ReadQuery::Range(range) => state.authorize_range(caller, range),
        ReadQuery::Txn(txn) => state.authorize_txn(caller, txn),
        // Apply has authorized the transaction that these ranges belong to.
        ReadQuery::Rest(_) => Ok(()),
    }
}

pub(super) fn authorize_lease(
    state: &State,
    caller: &Caller,
    request: LeaseRequest,
) -> Result<(), RequestError> {
    match request {
        LeaseRequest::KeepAlive(lease) => state.authorize_renewal(caller, lease),
        LeaseRequest::TimeToLive(asked) => state.authorize_time_to_live(caller, asked.id, asked.keys),
    }
}
