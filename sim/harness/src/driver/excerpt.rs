//! Chooses the events that a report prints.

use super::plan::FAULT_LANE;
use super::run::Plan;
use detcd_sim::trace::{Event, Shape};
use std::collections::BTreeMap;

const EVENTS_MAX: usize = 30;
/// How often an event is shown that differs from others only in its numbers.
const REPEATS_MAX: usize = 2;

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
    let mut seen = BTreeMap::new();
    let is_shown = |event: &&'a Event| {
        match event.shape {
            Shape::Sent(_) | Shape::Received(_) if !shows_messages(&event.place) => return false,
            _ if event.place == FAULT_LANE => seen.clear(),
            Shape::Ends("cut" | "paused") => seen.clear(),
            _ => {}
        }
        let count =
            seen.entry((&event.place, event.what.replace(|c: char| c.is_ascii_digit(), ""))).or_insert(0);
        *count += 1;
        *count <= REPEATS_MAX
    };
    events.filter(is_shown).take(EVENTS_MAX).map(ToString::to_string).collect()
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
    select(events.iter().skip_while(|event| event.place != FAULT_LANE), |place| {
        !members.contains(place) && is_hit(place)
    })
}
