//! Checks that writes fail while an operator's CORRUPT alarm is raised, and only then.

use super::promise::Promise;
use super::real_time::writes;
use crate::history::{Moment, Operation, Outcome};
use detcd_engine::request::{AlarmKind, AlarmRequest, Request, RequestError};

/// The requests that may have raised or disarmed the alarm.
pub(crate) struct Alarms {
    raises: Vec<Span>,
    disarms: Vec<Span>,
}

/// The interval in which a request can take effect. It is open-ended if the outcome is unknown.
#[derive(Clone, Copy)]
struct Span {
    from: Moment,
    until: Option<Moment>,
}

impl Span {
    fn of(operation: &Operation) -> Span {
        let until = operation.answered.filter(|_| operation.outcome != Outcome::Unknown);
        Span { from: operation.invoked, until }
    }

    fn precedes(self, other: Span) -> bool {
        self.until.is_some_and(|until| until < other.from)
    }
}

impl Alarms {
    pub(crate) fn of(operations: &[Operation]) -> Alarms {
        let (mut raises, mut disarms) = (Vec::new(), Vec::new());
        for operation in
            operations.iter().filter(|it| matches!(it.outcome, Outcome::Done(_) | Outcome::Unknown))
        {
            match operation.request {
                Request::Alarm(AlarmRequest::Activate(alarm)) if alarm.kind == AlarmKind::Corrupt => {
                    raises.push(Span::of(operation));
                }
                Request::Alarm(AlarmRequest::Deactivate(alarm)) if alarm.kind == AlarmKind::Corrupt => {
                    disarms.push(Span::of(operation));
                }
                _ => {}
            }
        }
        Alarms { raises, disarms }
    }

    /// Whether the request was a write that the alarm may have rejected.
    pub(crate) fn explains(&self, operation: &Operation) -> bool {
        let span = Span::of(operation);
        let is_disarmed =
            |raise: Span| self.disarms.iter().any(|disarm| raise.precedes(*disarm) && disarm.precedes(span));
        operation.outcome == Outcome::Refused(RequestError::Corrupt)
            && may_write(&operation.request)
            && self.raises.iter().any(|raise| !span.precedes(*raise) && !is_disarmed(*raise))
    }

    /// Fails if a write succeeded although the alarm was raised throughout.
    pub(crate) fn check(&self, operations: &[Operation]) -> Result<(), String> {
        for operation in
            operations.iter().filter(|it| it.reply().is_some_and(|reply| writes(&reply.response)))
        {
            let span = Span::of(operation);
            let lasts = |raise: Span| {
                self.disarms.iter().all(|disarm| disarm.precedes(raise) || span.precedes(*disarm))
            };
            if self.raises.iter().any(|raise| raise.precedes(span) && lasts(*raise)) {
                return Err(Promise::Alarm.broken(format!("this one succeeded: {operation:?}")));
            }
        }
        Ok(())
    }
}

/// Whether a request may write. A lease renewal writes if it must clear the lease's checkpoint.
fn may_write(request: &Request) -> bool {
    use Request::{Compact, DeleteRange, LeaseGrant, LeaseKeepAlive, LeaseRevoke, Put, Txn};
    matches!(
        request,
        Put(_) | DeleteRange(_) | Txn(_) | Compact(_) | LeaseGrant(_) | LeaseRevoke(_) | LeaseKeepAlive(_)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixtures::{done, put, unknown};
    use detcd_engine::ids::MemberId;
    use detcd_engine::request::{Alarm, Response};

    #[test]
    fn writes_fail_only_while_alarm_is_raised() {
        let alarm = Alarm { kind: AlarmKind::Corrupt, member: MemberId(7) };
        let [raise, disarm] =
            [AlarmRequest::Activate(alarm), AlarmRequest::Deactivate(alarm)].map(Request::Alarm);
        let alarms = Alarms::of(&[
            done((10, 20), raise.clone(), 1, Response::Alarm(Vec::new())),
            done((50, 60), disarm, 1, Response::Alarm(Vec::new())),
            unknown(100, raise),
        ]);
        for (times, may_succeed, may_fail) in [
            ((1, 5), true, false),
            ((15, 25), true, true),
            ((30, 40), false, true),
            ((45, 55), true, true),
            ((70, 80), true, false),
            ((200, 210), true, true),
        ] {
            let succeeded = done(times, put("a", "1"), 2, Response::Put(None));
            let failed = Operation { outcome: Outcome::Refused(RequestError::Corrupt), ..succeeded.clone() };
            let found = (alarms.check(&[succeeded]).is_ok(), alarms.explains(&failed));
            assert_eq!(found, (may_succeed, may_fail), "{times:?}");
        }
    }
}
