//! Chooses the events that a report prints.

use super::plan::FAULT_LANE;
use super::run::{FINAL_CHECK_LANE, Plan};
use sim_core::trace::{Event, Shape};
use std::collections::BTreeMap;

const EVENTS_MAX: usize = 30;
/// How often an event is shown that differs from others only in its numbers.
const REPEATS_MAX: usize = 2;
const GAP: &str = "       ...";
const FINAL_EVENTS_MAX: usize = 5;

/// Leaves out the members' disks and their messages to each other.
pub(super) fn concerns_application(event: &Event, members: &[String]) -> bool {
    !members.contains(&event.place)
        || match &event.shape {
            Shape::Sent(other) | Shape::Received(other) => !members.contains(other),
            Shape::Begins(_) | Shape::Ends(_) => true,
            Shape::Point => false,
        }
}

/// Shows each message once, at its node, and skips repetitions until the next fault begins or ends.
fn select<'a>(
    events: impl Iterator<Item = &'a Event>,
    shows_messages: impl Fn(&String) -> bool,
) -> Vec<String> {
    let (mut seen, mut lines) = (BTreeMap::new(), Vec::new());
    for event in events {
        match event.shape {
            _ if lines.len() == EVENTS_MAX => break,
            Shape::Sent(_) | Shape::Received(_) if !shows_messages(&event.place) => continue,
            _ if event.place == FAULT_LANE => seen.clear(),
            Shape::Ends("cut" | "paused") => seen.clear(),
            _ => {}
        }
        let count =
            seen.entry((&event.place, event.what.replace(|c: char| c.is_ascii_digit(), ""))).or_insert(0);
        *count += 1;
        if *count <= REPEATS_MAX {
            lines.push(event.to_string());
        } else if lines.last().is_some_and(|last| last != GAP) {
            lines.push(GAP.to_owned());
        }
    }
    lines
}

/// The events that led to the end of the run.
pub(super) fn last(events: &[Event], members: &[String]) -> Vec<String> {
    select(events.iter().rev(), |place| !members.contains(place)).into_iter().rev().collect()
}

/// For a failure that is noticed long after its cause. If all faults hit nodes, only their messages are shown.
pub(super) fn from_first_fault(
    events: &[Event],
    members: &[String],
    faults: &Plan,
    nodes: &[&String],
) -> Vec<String> {
    let is_hit = |node: &String| {
        faults.iter().any(|(_, fault)| fault.target == *node || !nodes.contains(&&fault.target))
    };
    let (checks, others): (Vec<_>, Vec<_>) = events.iter().partition(|event| event.place == FINAL_CHECK_LANE);
    let mut lines = select(others.into_iter().skip_while(|event| event.place != FAULT_LANE), |place| {
        !members.contains(place) && is_hit(place)
    });
    lines.push(GAP.to_owned());
    lines.dedup();
    lines.extend(checks[checks.len().saturating_sub(FINAL_EVENTS_MAX)..].iter().map(ToString::to_string));
    lines
}
