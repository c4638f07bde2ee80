//! Draws and validates the faults of a run.

use super::run::Plan;
use crate::fault::{Action, Fault, FaultKind};
use crate::scenario::Process;
use crate::simulation::Simulation;
use sim_core::random::{Seed, Stream};
use std::time::Duration;

pub(super) const LEADER: &str = "leader";
/// The timeline's lane for faults.
pub(super) const FAULT_LANE: &str = "nemesis";

pub(super) fn member_name(place: usize) -> String {
    format!("m{place}")
}

/// Each run uses a random subset of the kinds, because many faults of a few kinds find more bugs than a few of every kind.
pub(super) fn draw(simulation: &Simulation, seed: u64, nodes: &[Process]) -> Plan {
    let (mut random, mut kinds) = (Seed(seed).stream("harness/plan"), simulation.kinds.clone());
    let period_ms = simulation.fault_period.as_millis() as u64;
    kinds.retain(|kind| !FaultKind::OF_NODES.contains(kind) || nodes.iter().any(|node| !node.is_reliable));
    if kinds.is_empty() || period_ms == 0 {
        return Plan::new();
    }
    random.shuffle(&mut kinds);
    kinds.truncate(kinds.len().min(2 + random.index(kinds.len())));
    let nodes: Vec<&str> =
        nodes.iter().filter(|node| !node.is_reliable).map(|node| node.name.as_str()).collect();
    let count = 1 + period_ms / random.pick(&[1000, 2000, 5000]);
    let fault = |_| {
        let (at, kind) = (Duration::from_millis(random.within(0..period_ms)), random.pick(&kinds));
        (at, draw_fault(kind, simulation.members, &nodes, &mut random))
    };
    (0..count).map(fault).collect()
}

fn draw_fault(kind: FaultKind, members: usize, nodes: &[&str], random: &mut Stream) -> Fault {
    let member = if random.happens(500_000) { LEADER.to_owned() } else { member_name(random.index(members)) };
    let target = if !nodes.is_empty() && random.happens(600_000) { random.pick(nodes) } else { &member };
    // Around an election timeout, around a short lease, and beyond it.
    let longest_ms = random.pick(&[1000, 5000, 12_000]);
    let duration = Duration::from_millis(random.within(longest_ms / 10..longest_ms));
    match kind {
        FaultKind::Crash => Fault::crash(target, duration),
        FaultKind::Pause => Fault::pause(target, duration),
        FaultKind::Isolate => Fault::isolate(target, duration),
        FaultKind::Partition => Fault::partition(&member, duration),
        FaultKind::ClockSkew if random.happens(500_000) => Fault::clock_jump(&member, duration),
        FaultKind::ClockSkew => Fault::clock_rate(&member, random.within(80..121) as u32),
        FaultKind::Compact => Fault::compact(),
        FaultKind::Restart => Fault::restart(&member),
        FaultKind::LoseResponse => Fault::lose_response(random.pick(nodes)),
        FaultKind::DelayWrite => Fault::delay_write(random.pick(nodes), duration),
        FaultKind::ResetStream => Fault::reset_stream(random.pick(nodes), random.within(1..5) as u32),
        FaultKind::RevokeLease => Fault::revoke_lease(random.pick(nodes)),
        FaultKind::CompactBeforeResume => Fault::compact_before_resume(random.pick(nodes)),
    }
}

pub(super) fn validate(simulation: &Simulation, nodes: &[Process], faults: &Plan) -> Result<(), String> {
    let members: Vec<String> = (0..simulation.members).map(member_name).chain([LEADER.to_owned()]).collect();
    let mut names = members.clone();
    for Process { name, .. } in nodes {
        if name.is_empty() || name == FAULT_LANE || names.contains(name) {
            return Err(format!("the node name {name:?} is empty, reserved or used twice"));
        }
        names.push(name.clone());
    }
    let Simulation { kinds, script, .. } = simulation;
    let needs_node =
        script.is_none() && !kinds.is_empty() && kinds.iter().all(|kind| FaultKind::OF_NODES.contains(kind));
    if needs_node && nodes.iter().all(|node| node.is_reliable) {
        return Err(format!(
            "{kinds:?} can only target a node that is not reliable; add one with `Scenario::node`"
        ));
    }
    for (at, fault) in faults {
        let targets = match fault.action {
            Action::Crash(_) | Action::Pause(_) | Action::Isolate(_) => &names[..],
            Action::Call(_) | Action::RevokeLease => &names[members.len()..],
            _ => &members,
        };
        if fault.action != Action::Compact && !targets.contains(&fault.target) {
            return Err(format!("{fault} needs one of these targets: {}", targets.join(", ")));
        }
        if *at >= simulation.fault_period {
            return Err(format!("{fault} at {at:?} is not within the fault period; lengthen `fault_period`"));
        }
    }
    Ok(())
}
