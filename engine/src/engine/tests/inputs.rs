//! Tests of individual inputs to a leader that is the only voter.

use crate::command::{Command, Proposal, encode};
use crate::config::Config;
use crate::effects::Effects;
use crate::ids::{CommandId, Incarnation, LeaseId, MemberId, StreamId};
use crate::input::Input;
use crate::key_range::KeyRange;
use crate::memory_member::{MemoryMember, config, first_state};
use crate::peer_message::{PeerBody, PeerMessage};
use crate::raft::{RaftMessage, RaftMessageKind};
use crate::request::{Alarm, AlarmKind, AlarmRequest, Caller, Request, RequestError, Response};
use crate::snapshot::meta_of;
use crate::time::Time;
use crate::watch::{WatchCreate, WatchInput, WatchRefusal, WatchResponse};
use bytes::BytesMut;

/// Starts member 1 as the only voter. The other members are learners and are offline.
fn started(members: u64) -> (MemoryMember, Time) {
    let (_, mut state) = first_state(members);
    state.members.values_mut().for_each(|member| member.is_learner = member.id != MemberId(1));
    let config = Config { pending_requests_max: 2, ..config(1) };
    let mut member = MemoryMember::new(config, &meta_of(&state), &state);
    let mut now = Time::ZERO;
    member.start(1, now);
    for _ in 0..100 {
        now = now.plus_ms(100);
        settle(&mut member, now);
    }
    (member, now)
}

/// Runs the member until all its writes are persisted, and returns the accumulated effects.
fn settle(member: &mut MemoryMember, now: Time) -> Effects {
    member.step(now, Input::Wake);
    let mut all = member.take_effects();
    while member.persist_one(now).is_some() {
        let effects = member.take_effects();
        all.replies.extend(effects.replies);
        all.refused.extend(effects.refused);
        all.watch.responses.extend(effects.watch.responses);
    }
    all
}

#[test]
fn rejected_watch_reports_auth_error() {
    let (mut member, now) = started(1);
    let stream = StreamId(1);
    member.step(now, Input::Watch(stream, WatchInput::Open { require_leader: false }));
    for (refusal, expected) in [
        (RequestError::InvalidAuthToken, WatchRefusal::InvalidAuthToken),
        (RequestError::AuthOldRevision, WatchRefusal::AuthOldRevision),
        (RequestError::UserEmpty, WatchRefusal::UserEmpty),
        (RequestError::PermissionDenied, WatchRefusal::PermissionDenied),
    ] {
        let create = WatchCreate::of(KeyRange::One("a".into()));
        member.step(now, Input::WatchAs(stream, Err(refusal), create));
        let responses = settle(&mut member, now).watch.responses;
        let reasons = responses.iter().map(|(_, response)| match response {
            WatchResponse::Rejected { reason, .. } => *reason,
            other => panic!("{other:?}"),
        });
        assert_eq!(reasons.collect::<Vec<_>>(), [expected]);
    }
}

#[test]
fn alarm_list_filters_by_kind() {
    let (mut member, now) = started(1);
    for kind in [AlarmKind::NoSpace, AlarmKind::Corrupt] {
        member.ask(now, false, Request::Alarm(AlarmRequest::Activate(Alarm { kind, member: MemberId(1) })));
        settle(&mut member, now);
    }
    let mut listed = |kind| {
        let id = member.ask(now, false, Request::Alarm(AlarmRequest::List(kind)));
        let replies = settle(&mut member, now).replies;
        let (_, answer) =
            replies.into_iter().find(|(of, _)| *of == id).expect("a single voter replies immediately");
        match answer.expect("the request should succeed").response {
            Response::Alarm(alarms) => alarms.into_iter().map(|alarm| alarm.kind).collect::<Vec<_>>(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(listed(None), [AlarmKind::NoSpace, AlarmKind::Corrupt]);
    assert_eq!(listed(Some(AlarmKind::NoSpace)), [AlarmKind::NoSpace]);
    assert_eq!(listed(Some(AlarmKind::Corrupt)), [AlarmKind::Corrupt]);
}

/// A member may forward only its own clients' commands.
#[test]
fn forwarded_command_of_another_member_is_rejected() {
    let (mut member, now) = started(3);
    let forwarded = |from, of| {
        let id = CommandId { member: MemberId(of), boot: 1, number: 9 };
        let command = encode(
            &mut BytesMut::new(),
            &Proposal { id, caller: Caller::Anonymous, command: Command::Compact(1) },
        );
        PeerMessage {
            from: MemberId(from),
            from_incarnation: Incarnation(1),
            to: MemberId(1),
            to_incarnation: None,
            body: PeerBody::Forward(vec![command]),
        }
    };
    member.receive(now, &forwarded(2, 2));
    assert_eq!(settle(&mut member, now).refused, []);
    member.receive(now, &forwarded(2, 3));
    let refused = settle(&mut member, now).refused;
    assert_eq!(refused, [(MemberId(2), "forwarded command originates from another member, 3".to_owned())]);
}

/// A single frame cannot make the leader exceed its limit on pending requests.
#[test]
fn forwarded_commands_respect_pending_limit() {
    let (mut member, now) = started(2);
    let command = |number| {
        let id = CommandId { member: MemberId(2), boot: 1, number };
        let command = Command::LeaseGrant { id: LeaseId(number.cast_signed()), ttl_secs: 60 };
        encode(&mut BytesMut::new(), &Proposal { id, caller: Caller::Anonymous, command })
    };
    let message = PeerMessage {
        from: MemberId(2),
        from_incarnation: Incarnation(1),
        to: MemberId(1),
        to_incarnation: None,
        body: PeerBody::Forward((1..=5).map(command).collect()),
    };
    member.receive(now, &message);
    settle(&mut member, now);
    assert_eq!(member.engine.as_ref().expect("the member is running").state().leases.len(), 2);
}

/// Attempt numbers must not be reused, because a response to an earlier attempt may still arrive, with an
/// index that predates later acknowledged writes.
#[test]
fn read_index_attempt_numbers_increase() {
    let (meta, state) = first_state(3);
    let mut member = MemoryMember::new(config(1), &meta, &state);
    let mut now = Time::ZERO;
    member.start(1, now);
    let heartbeat = RaftMessage { kind: RaftMessageKind::Heartbeat, term: 5, ..RaftMessage::default() };
    let from_leader = PeerMessage {
        from: MemberId(2),
        from_incarnation: Incarnation(1),
        to: MemberId(1),
        to_incarnation: None,
        body: PeerBody::Raft(heartbeat),
    };
    member.receive(now, &from_leader);
    member.ask(now, false, Request::MemberList { linearizable: true });
    let mut attempts = Vec::new();
    for _ in 0..30 {
        now = now.plus_ms(100);
        member.receive(now, &from_leader);
        member.step(now, Input::Wake);
        let asked = member.take_effects().send.into_iter().filter_map(|message| match message.body {
            PeerBody::ReadIndex { attempt } => Some(attempt),
            _ => None,
        });
        attempts.extend(asked);
        while member.persist_one(now).is_some() {}
    }
    assert!(attempts.len() > 2, "the request should be retried: {attempts:?}");
    assert!(attempts.is_sorted_by(|one, next| one < next), "{attempts:?}");
}

#[test]
#[should_panic(expected = "time went back")]
fn time_must_not_go_back() {
    let (mut member, _) = started(1);
    member.step(Time::ZERO, Input::Wake);
}

#[test]
fn open_cluster_rejects_replayed_write() {
    let (mut member, now) = started(1);
    let put = Request::Put(super::parse::put_request("k", "v", 0, false));
    member.ask_as(now, false, Caller::replay(), put);
    let errors = Vec::from_iter(settle(&mut member, now).replies.into_iter().map(|(_, reply)| reply.err()));
    assert_eq!(errors, [Some(crate::gate::Gate::REJECTION)]);
}

#[test]
fn isolation_survives_restart() {
    let (mut member, now) = started(1);
    member.engine.as_mut().unwrap().verify(|integrity, _| integrity.isolate("a test says so"));
    settle(&mut member, now);
    member.crash(0);
    member.start(2, now);
    assert!(member.engine.as_ref().unwrap().evidence().is_isolated);
}
