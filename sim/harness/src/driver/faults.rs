//! Injects a plan. Faults of members go to the simulator's nemesis.

use super::plan::{FAULT_LANE, LEADER, member_name};
use super::run::Plan;
use super::world::World;
use crate::fault::{Action, Fault};
use detcd_engine::ids::LeaseId;
use detcd_engine::request::Request;
use madsim::time::sleep;
use sim_core::clock::simulated_now;
use sim_core::nemesis;
use sim_core::network::Link;
use sim_core::plan::Fault as MemberFault;
use std::sync::Arc;
use std::time::Duration;

pub(super) async fn sleep_until(time: Duration) {
    if time > simulated_now() {
        sleep(time - simulated_now()).await;
    }
}

/// Returns at the end of the period, with everything healed.
pub(super) async fn inject_all(world: &Arc<World>, faults: Plan, period: Duration) {
    let start = simulated_now();
    world.begin_faults(period);
    for (at, fault) in faults {
        sleep_until(start + at).await;
        world.trace.event(FAULT_LANE, format_args!("{fault}"), &[]);
        // A member that is ready now keeps listening, even if this fault takes its leader away.
        (0..world.cluster.size()).for_each(|place| _ = world.listening_process(place));
        inject(world, &fault);
    }
    sleep_until(start + period).await;
    world.trace.event(FAULT_LANE, format_args!("the faults end"), &[]);
    nemesis::heal(&world.cluster);
    world.end_faults();
}

fn inject(world: &Arc<World>, planned @ Fault { target, action }: &Fault) {
    let cluster = &world.cluster;
    let until = |duration: Duration| simulated_now() + world.within_faults(duration);
    let member = match target.as_str() {
        LEADER | "" => match cluster.leader() {
            Some((leader, _)) => Some(leader),
            None => return,
        },
        _ => (0..cluster.size()).find(|place| member_name(*place) == *target),
    };
    let Some(member) = member else {
        return match *action {
            Action::Crash(duration) => world.crash_node(target, until(duration)),
            Action::Pause(duration) => world.pause_node(target, until(duration)),
            Action::Isolate(duration) => world.isolate(target, until(duration)),
            Action::Call(fault) => world.traps(target, |traps| traps.arm(fault, planned.to_string())),
            Action::RevokeLease => {
                let (Some(id), world) = (world.traps(target, |traps| traps.newest_lease), Arc::clone(world))
                else {
                    return world.tally(target, |tally| _ = tally.unused_faults.insert(planned.to_string()));
                };
                madsim::task::spawn(
                    async move { world.operate(|_| Request::LeaseRevoke(LeaseId(id))).await },
                );
            }
            _ => unreachable!("the plan was validated"),
        };
    };
    let ms = |duration: Duration| world.within_faults(duration).as_millis() as u64;
    let cut = |duration| {
        let links = Link::all(cluster.size()).filter(|link| link.from == member || link.to == member);
        MemberFault::Cut { links: links.collect(), for_ms: ms(duration) }
    };
    let fault = match *action {
        Action::Crash(duration) => MemberFault::Kill { member, down_ms: ms(duration) },
        Action::Pause(duration) => {
            world.note_member_pause(member, until(duration));
            MemberFault::Pause { member, for_ms: ms(duration) }
        }
        Action::Isolate(duration) => {
            world.isolate(&member_name(member), until(duration));
            cut(duration)
        }
        Action::Partition(duration) => cut(duration),
        Action::ClockRate(percent) => MemberFault::ClockRate { member, micros_per_second: percent * 10_000 },
        Action::ClockJump(by) => MemberFault::ClockJump { member, by_ms: by.as_millis() as u64 },
        Action::Restart => MemberFault::StopInOrder { member },
        Action::Compact => {
            let world = Arc::clone(world);
            return drop(madsim::task::spawn(async move { world.compact().await }));
        }
        Action::Call(_) | Action::RevokeLease => unreachable!("the plan was validated"),
    };
    nemesis::inject(cluster, fault);
}
