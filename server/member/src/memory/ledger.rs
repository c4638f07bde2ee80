//! Decides which memory reservations are granted. It has no I/O, clock or lock.
//!
//! Each [`Use`] has a part of the capacity, with two lanes:
//!
//! - `Fifo`: reservations are granted in fair-queue order, so none starves. An unused lane grants a
//!   reservation of any size, except for `Use::Responses`.
//! - `Overtaking`: the smallest waiting reservation is granted if it takes at most half of the lane's free
//!   space. Larger reservations therefore always leave capacity for smaller ones.

use super::Use;
use crate::admission::queue::{FairQueue, Flow, Ticket};
use detcd_engine::storage::Parts;
use std::collections::BTreeMap;
use std::task::Waker;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    Fifo,
    Overtaking,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReservationState {
    Granted(Lane),
    /// The reservation was queued when it was last polled, and may have been granted since.
    Queued(Ticket),
}

#[derive(Debug, Default)]
struct Part {
    /// The granted bytes, indexed by `Lane`.
    used_bytes: [u64; 2],
    queue: FairQueue<()>,
    /// The reservations in `queue`, ordered by size.
    waiting: BTreeMap<(u64, Ticket), Option<Waker>>,
    /// Reservations that were granted but have not been polled since.
    granted: BTreeMap<Ticket, Lane>,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) capacity_bytes: u64,
    /// Memory that is in use without a reservation. The caller updates this before each call.
    pub(super) unreserved_bytes: u64,
    parts: [Part; Use::ALL.len()],
}

impl Ledger {
    pub(super) fn part_bytes(&self, purpose: Use) -> u64 {
        let parts = Parts::of(self.capacity_bytes);
        match purpose {
            Use::Requests | Use::Sorts => parts.work_bytes,
            Use::Loads => parts.loads_bytes,
            Use::Responses => parts.responses_bytes,
        }
    }

    pub(super) fn lane_bytes(&self, purpose: Use, lane: Lane) -> u64 {
        let part_bytes = self.part_bytes(purpose);
        let overtaking_bytes =
            if purpose == Use::Responses { 0 } else { Parts::overtaking_bytes(part_bytes) };
        if lane == Lane::Overtaking { overtaking_bytes } else { part_bytes - overtaking_bytes }
    }

    pub(super) fn used_bytes(&self, purpose: Use) -> u64 {
        self.parts[purpose as usize].used_bytes.iter().sum()
    }

    pub(super) fn reserved_bytes(&self) -> u64 {
        Use::ALL.into_iter().map(|purpose| self.used_bytes(purpose)).sum()
    }

    pub(super) fn waiting(&self, purpose: Use) -> usize {
        self.parts[purpose as usize].queue.len()
    }

    fn fits(&self, purpose: Use, lane: Lane, size_bytes: u64) -> bool {
        let (used_bytes, lane_bytes) =
            (self.parts[purpose as usize].used_bytes[lane as usize], self.lane_bytes(purpose, lane));
        match lane {
            Lane::Fifo if used_bytes == 0 && purpose != Use::Responses => true,
            Lane::Fifo => {
                used_bytes + size_bytes <= lane_bytes
                    && self.reserved_bytes() + self.unreserved_bytes + size_bytes <= self.capacity_bytes
            }
            // Ignore unreserved memory and count each `Use` only up to its share of the capacity, so that
            // neither queued requests nor one oversized reservation can block this lane.
            Lane::Overtaking => {
                let within_parts = Use::ALL.map(|other| self.used_bytes(other).min(self.part_bytes(other)));
                used_bytes + 2 * size_bytes <= lane_bytes
                    && within_parts.iter().sum::<u64>() + size_bytes <= self.capacity_bytes
            }
        }
    }

    /// Grants a reservation at once, if that is possible.
    pub(super) fn try_take(&mut self, purpose: Use, size_bytes: u64) -> Option<Lane> {
        let lanes = [Lane::Fifo, Lane::Overtaking].into_iter().skip(usize::from(self.waiting(purpose) > 0));
        let lane = lanes.into_iter().find(|lane| self.fits(purpose, *lane, size_bytes))?;
        self.parts[purpose as usize].used_bytes[lane as usize] += size_bytes;
        Some(lane)
    }

    pub(super) fn ask(&mut self, purpose: Use, size_bytes: u64, connection: u64) -> ReservationState {
        if let Some(lane) = self.try_take(purpose, size_bytes) {
            return ReservationState::Granted(lane);
        }
        let part = &mut self.parts[purpose as usize];
        let ticket = part.queue.push(Flow { user: None, connection }, size_bytes, ());
        part.waiting.insert((size_bytes, ticket), None);
        self.grant_waiting();
        ReservationState::Queued(ticket)
    }

    /// Moves a reservation to the front of its queue, unless it has been granted.
    pub(super) fn promote(&mut self, purpose: Use, size_bytes: u64, ticket: Ticket) -> Ticket {
        let part = &mut self.parts[purpose as usize];
        let Some(waker) = part.waiting.remove(&(size_bytes, ticket)) else { return ticket };
        let ticket = part.queue.promote(ticket);
        part.waiting.insert((size_bytes, ticket), waker);
        self.grant_waiting();
        ticket
    }

    /// Polls a queued reservation. If it is still waiting, stores `waker`.
    pub(super) fn poll_reservation(
        &mut self,
        purpose: Use,
        size_bytes: u64,
        ticket: Ticket,
        waker: &Waker,
    ) -> ReservationState {
        let part = &mut self.parts[purpose as usize];
        if let Some(kept) = part.waiting.get_mut(&(size_bytes, ticket)) {
            *kept = Some(waker.clone());
        }
        part.granted.remove(&ticket).map_or(ReservationState::Queued(ticket), ReservationState::Granted)
    }

    /// Releases granted memory, or cancels a whole queued reservation.
    pub(super) fn release(&mut self, purpose: Use, size_bytes: u64, place: ReservationState) {
        let part = &mut self.parts[purpose as usize];
        let lane = match place {
            ReservationState::Granted(lane) => Some(lane),
            ReservationState::Queued(ticket) => {
                part.queue.remove(ticket);
                part.waiting.remove(&(size_bytes, ticket));
                part.granted.remove(&ticket)
            }
        };
        lane.into_iter().for_each(|lane| part.used_bytes[lane as usize] -= size_bytes);
        self.grant_waiting();
    }

    pub(super) fn grant_waiting(&mut self) {
        for purpose in Use::ALL {
            while let Some((ticket, size_bytes)) = self.parts[purpose as usize].queue.first()
                && self.fits(purpose, Lane::Fifo, size_bytes)
            {
                // Use `pop_if` because, unlike a plain removal, it advances the fair queue's virtual time.
                self.parts[purpose as usize].queue.pop_if(|_| true);
                self.grant(purpose, Lane::Fifo, size_bytes, ticket);
            }
            while let Some(&(size_bytes, ticket)) = self.parts[purpose as usize].waiting.keys().next()
                && self.fits(purpose, Lane::Overtaking, size_bytes)
            {
                self.parts[purpose as usize].queue.remove(ticket);
                self.grant(purpose, Lane::Overtaking, size_bytes, ticket);
            }
        }
    }

    fn grant(&mut self, purpose: Use, lane: Lane, size_bytes: u64, ticket: Ticket) {
        let part = &mut self.parts[purpose as usize];
        part.used_bytes[lane as usize] += size_bytes;
        part.granted.insert(ticket, lane);
        part.waiting
            .remove(&(size_bytes, ticket))
            .expect("the ticket is queued")
            .into_iter()
            .for_each(Waker::wake);
    }
}
