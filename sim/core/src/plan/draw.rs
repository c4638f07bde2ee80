//! Draws a fault of a given class, with all its parameters.

use super::class::FaultClass;
use super::fault::{Clog, Fault, Loss, Outage, PlannedFault};
use crate::disk::{Damage, DamagedFile, OperationKind};
use crate::network::{FrameKind, Link};
use crate::random::{Seed, Stream};

const ANY_MEMBER_PER_MILLION: u32 = 200_000;

/// The members that faults can be drawn for.
#[derive(Clone, Debug)]
pub(super) struct Targets {
    pub(super) members: usize,
    /// A minority that gets most of the faults that destroy data, so that most runs keep a quorum.
    pub(super) fragile: Vec<usize>,
    /// A member that most faults target, so that they also occur while it is recovering from an earlier
    /// fault.
    pub(super) favorite: Option<usize>,
}

impl Targets {
    /// Draws a fault of `class` and its time. It depends on `ordinal` but not on other faults. Returns `None`
    /// if no member is eligible.
    pub(super) fn planned(
        &self,
        class: FaultClass,
        seed: Seed,
        ordinal: u64,
        ends_ms: u64,
    ) -> Option<PlannedFault> {
        let mut stream = seed.stream(&format!("plan/{}/{ordinal}", class.name()));
        let at_ms = stream.within(0..ends_ms);
        Some(PlannedFault { at_ms, fault: self.draw(class, &mut stream)? })
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each class")]
    fn draw(&self, class: FaultClass, stream: &mut Stream) -> Option<Fault> {
        let members = self.members;
        let member = self.favorite(stream).unwrap_or_else(|| stream.index(members));
        Some(match class {
            FaultClass::Kills => Fault::Kill { member, down_ms: while_ms(stream) },
            FaultClass::KillsAtOperation => {
                Fault::KillAtOperation { member, operations: count(stream), down_ms: while_ms(stream) }
            }
            FaultClass::KillsOfAll => Fault::KillAll { down_ms: while_ms(stream) },
            FaultClass::Aborts => Fault::Abort { member, down_ms: while_ms(stream) },
            FaultClass::Storms => {
                let boots = stream.within(2..7);
                Fault::Storm { member, operations: (0..boots).map(|_| stream.within(0..60)).collect() }
            }
            FaultClass::Stops => Fault::StopInOrder { member },
            FaultClass::Pauses => Fault::Pause { member, for_ms: while_ms(stream) },
            FaultClass::Cuts => {
                Fault::Cut { links: shape(members, stream), for_ms: stream.within(100..6000) }
            }
            FaultClass::CutOffLeaders => cut_off_leader(members, stream),
            FaultClass::RepeatedAnswers => Fault::RepeatAnswers {
                each_ms: stream.pick(&[20, 100, 500]),
                for_ms: stream.within(2000..8000),
            },
            FaultClass::Swizzles => swizzle(members, stream),
            FaultClass::Losses => Fault::Lose {
                links: shape(members, stream),
                kind: stream.pick(&FrameKind::ALL),
                per_million: stream.pick(&[200_000, 700_000, 1_000_000]),
                for_ms: while_ms(stream),
            },
            FaultClass::SlowSyncs => {
                Fault::SlowSyncs { member, sync_ms: stream.within(20..3000), for_ms: while_ms(stream) }
            }
            FaultClass::SlowSnapshots => {
                Fault::SlowSnapshots { member, each_ms: stream.within(5..1000), for_ms: while_ms(stream) }
            }
            FaultClass::DiskErrors => Fault::FailDisk {
                member,
                operation: stream.pick(&[OperationKind::Read, OperationKind::Write, OperationKind::Sync]),
                after: count(stream),
            },
            FaultClass::FullDisks => Fault::FullDisk { member, for_ms: while_ms(stream) },
            // Recovery must distinguish corruption of the last batch from a torn write. A uniform position
            // almost never hits that batch, and the member has to crash before it writes another.
            FaultClass::Rot if stream.happens(300_000) => Fault::Rot {
                member: self.fragile(stream)?,
                file: DamagedFile::Log,
                damage: Damage::FlippedBit,
                at_per_million: 999_999,
                kills: true,
            },
            FaultClass::Rot => Fault::Rot {
                member: self.fragile(stream)?,
                file: stream.pick(&[
                    DamagedFile::Log,
                    DamagedFile::Log,
                    DamagedFile::Index,
                    DamagedFile::Snapshot,
                    DamagedFile::Meta,
                ]),
                damage: stream.pick(&[
                    Damage::FlippedBit,
                    Damage::EmptySector,
                    Damage::MisdirectedWrite,
                    Damage::CutEnd,
                ]),
                at_per_million: u32::try_from(stream.within(0..1_000_000)).expect("below a million"),
                kills: stream.happens(700_000),
            },
            FaultClass::Wipes => {
                let member = self.fragile(stream)?;
                let comes = stream.happens(700_000);
                Fault::Wipe { member, stranger_after_ms: comes.then(|| stream.within(1..2000)) }
            }
            // A sole member would bootstrap a new cluster, which is undetectable.
            FaultClass::Unmounts | FaultClass::Misplacements if members == 1 => return None,
            FaultClass::Unmounts => Fault::Unmount {
                member,
                reboots: stream.happens(800_000),
                returns_live: stream.happens(500_000),
                for_ms: if stream.happens(500_000) { while_ms(stream) } else { stream.within(3000..9000) },
            },
            FaultClass::Misplacements => Fault::Misplace {
                member,
                from: (member + 1 + stream.index(members - 1)) % members,
                is_copy: stream.happens(500_000),
                for_ms: while_ms(stream),
            },
            FaultClass::OldImages => self.forget(
                stream.pick(&[Loss::OldImage, Loss::OldImage, Loss::OldCopy, Loss::LiveCopy]),
                stream,
            )?,
            FaultClass::LostWalTails => {
                let loss =
                    Loss::WalTail { size_bytes: stream.pick(&[100, 4096]), filler: stream.pick(&[0, 0xa5]) };
                self.forget(loss, stream)?
            }
            FaultClass::SentSnapshots => Fault::SendSnapshot {
                member,
                from: stream.index(members),
                overhears: stream.happens(500_000),
                pieces: 1 + stream.index(4),
                sent_per_million: stream.pick(&[1_000_000, 1_000_000, 500_000, 0]),
                down_ms: stream.happens(500_000).then(|| while_ms(stream)),
            },
            FaultClass::LeftSnapshots => Fault::LeaveSnapshot {
                member,
                ahead: stream.pick(&[1, 30, 1 << 40]),
                down_ms: while_ms(stream),
            },
            FaultClass::ClockRates => Fault::ClockRate {
                member,
                micros_per_second: u32::try_from(stream.within(800_000..1_200_000)).expect("about a million"),
            },
            FaultClass::ClockJumps => {
                let most = stream.pick(&[100, 10_000, 3_600_000]);
                Fault::ClockJump { member, by_ms: stream.within(1..most) }
            }
            FaultClass::ClockStalls => Fault::ClockStall { member, for_ms: while_ms(stream) },
            // The last voter cannot be removed.
            FaultClass::Replacements if members == 1 => return None,
            FaultClass::Replacements => Fault::Replace {
                member,
                as_learner: stream.happens(500_000),
                lingers_ms: stream.pick(&[0, 100, 3000]),
            },
            FaultClass::MovedLeaders => Fault::MoveLeader { member },
            FaultClass::MovedMembers => Fault::MoveMember { member },
            FaultClass::ClosedGates => {
                Fault::CloseGate { is_shadow: stream.happens(500_000), for_ms: while_ms(stream) }
            }
            FaultClass::Backups => Fault::BackUp { member },
            FaultClass::DamagedMemory => Fault::DamageMemory {
                member: self.fragile(stream)?,
                at_per_million: u32::try_from(stream.within(0..1_000_000)).expect("below a million"),
            },
            FaultClass::Upgrades => Fault::Upgrade { goes_back: stream.happens(700_000) },
        })
    }

    fn favorite(&self, stream: &mut Stream) -> Option<usize> {
        self.favorite.filter(|_| !stream.happens(ANY_MEMBER_PER_MILLION))
    }

    fn fragile(&self, stream: &mut Stream) -> Option<usize> {
        let member =
            self.favorite.or_else(|| (!self.fragile.is_empty()).then(|| stream.pick(&self.fragile)))?;
        Some(if stream.happens(ANY_MEMBER_PER_MILLION) { stream.index(self.members) } else { member })
    }

    fn forget(&self, loss: Loss, stream: &mut Stream) -> Option<Fault> {
        let member = self.fragile(stream)?;
        let mut lagging = Vec::from_iter((0..self.members).filter(|other| *other != member));
        stream.shuffle(&mut lagging);
        lagging.truncate(self.members / 2);
        let outage =
            Outage { lagging, after_ms: stream.pick(&[0, 300, 1500]), for_ms: stream.within(500..6000) };
        let outage = stream.happens(600_000).then_some(outage);
        Some(Fault::Forget { member, loss, span_ms: stream.within(50..4000), outage })
    }
}

fn while_ms(stream: &mut Stream) -> u64 {
    let most = stream.pick(&[50, 1000, 5000]);
    stream.within(1..most)
}

fn count(stream: &mut Stream) -> u64 {
    let most = stream.pick(&[5, 50, 500]);
    stream.within(0..most)
}

/// Draws a partition of one of the known shapes, and returns the links that it cuts.
pub(super) fn shape(members: usize, stream: &mut Stream) -> Vec<Link> {
    let mut order: Vec<usize> = (0..members).collect();
    stream.shuffle(&mut order);
    // Each member's position in the shape.
    let mut place = vec![0; members];
    for (at, member) in order.iter().enumerate() {
        place[*member] = at;
    }
    let half = 1 + stream.index(members.max(2) - 1);
    let kind = stream.within(0..8);
    let share = u32::try_from(stream.within(100_000..900_000)).expect("below a million");
    let mut is_cut = |link: &Link| {
        let (from, to) = (place[link.from], place[link.to]);
        let sides = (from < half, to < half);
        match kind {
            // A split, in both directions or in one.
            0..=2 => sides.0 != sides.1,
            3 => sides == (true, false),
            // A bridge: the last member reaches both sides.
            4 => from + 1 < members && to + 1 < members && sides.0 != sides.1,
            // A chain.
            5 => from.abs_diff(to) > 1,
            // A ring: each member receives only from its predecessor.
            6 => to != (from + 1) % members,
            // Random links.
            _ => stream.happens(share),
        }
    };
    Link::all(members).filter(|link| is_cut(link)).collect()
}

/// Draws a leader partition. The delayed frames arrive at about the time that the others elect a new leader:
/// after one election timeout, but before the old leader steps down, which takes at most two.
fn cut_off_leader(members: usize, stream: &mut Stream) -> Fault {
    let most_ms = stream.pick(&[500, 1500, 3500]);
    let base_ms = stream.within(most_ms / 4..most_ms);
    let late_ms = (1..members).map(|_| base_ms + stream.within(0..base_ms / 4)).collect();
    Fault::CutOffLeader { late_ms, for_ms: stream.within(base_ms..6000) }
}

/// Clogs links one after another, and unclogs them in a different order.
fn swizzle(members: usize, stream: &mut Stream) -> Fault {
    let mut links: Vec<Link> = Link::all(members).collect();
    stream.shuffle(&mut links);
    links.truncate(links.len().min(1 + stream.index(6)));
    let step_ms = stream.within(1..500);
    let mut ends: Vec<u64> =
        (1..=links.len() as u64).map(|turn| step_ms * (links.len() as u64 + turn)).collect();
    stream.shuffle(&mut ends);
    let clog = |((turn, link), end_ms): ((u64, Link), u64)| {
        let after_ms = turn * step_ms;
        Clog { link, after_ms, for_ms: end_ms - after_ms }
    };
    Fault::Swizzle { clogs: (0..).zip(links).zip(ends).map(clog).collect() }
}
