//! Follows the HTTP/2 frames on a socket, and changes the few that h2 has no setting for.
//!
//! h2 passes each frame header and each control frame in one piece, and flushes only between frames, never within a header block.

use super::bdp_acks::{BDP_ACK, BdpAcks};
use super::call_limit::CallLimit;
use super::connection_window::ConnectionWindow;
use super::malformed::MalformedRequests;
use std::task::Context;
use tokio::time::Instant;

const HEADER_BYTES: usize = 9;
/// What a client sends before its first frame.
const PREFACE_BYTES: usize = 24;
const DATA: u8 = 0;
const SETTINGS_ACK: [u8; HEADER_BYTES] = [0, 0, 0, 4, 1, 0, 0, 0, 0];
/// The header of a WINDOW_UPDATE frame for the whole connection.
const WINDOW_UPDATE: [u8; HEADER_BYTES] = [0, 0, 4, 8, 0, 0, 0, 0, 0];

fn payload_bytes(header: &[u8; HEADER_BYTES]) -> usize {
    u32::from_be_bytes([0, header[0], header[1], header[2]]) as usize
}

/// What to do with the start of a write.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Send at most this many bytes, and call `note_sent`.
    Send(usize),
    /// Skip this many bytes, and send the others instead.
    Replace(usize, Vec<u8>),
}

pub(super) struct FrameFilter {
    /// The rest of the frame that h2 is writing.
    unsent_bytes: usize,
    incoming: Incoming,
    acks: BdpAcks,
    pub(super) call_limit: CallLimit,
    pub(super) window: Option<ConnectionWindow>,
    malformed: MalformedRequests,
}

impl FrameFilter {
    /// Without a `window`, h2's own applies.
    pub(super) fn new(
        call_limit: CallLimit,
        window: Option<ConnectionWindow>,
        malformed: MalformedRequests,
    ) -> FrameFilter {
        let incoming = Incoming { header: [0; HEADER_BYTES], header_bytes: 0, skipped_bytes: PREFACE_BYTES };
        FrameFilter { unsent_bytes: 0, incoming, acks: BdpAcks::default(), call_limit, window, malformed }
    }

    /// Call it with the first piece of each write.
    pub(super) fn inspect(&mut self, start: &[u8]) -> Verdict {
        if self.unsent_bytes == 0 {
            let frame_bytes =
                HEADER_BYTES + payload_bytes(start.first_chunk().expect("a whole frame header"));
            if let Some(frames) = start.get(..frame_bytes).and_then(|frame| self.replacement(frame)) {
                return Verdict::Replace(frame_bytes, frames);
            }
            self.unsent_bytes = frame_bytes;
        }
        Verdict::Send(self.unsent_bytes)
    }

    fn replacement(&mut self, frame: &[u8]) -> Option<Vec<u8>> {
        self.malformed.inspect(frame);
        if let (Some(window), Some(increment)) = (&mut self.window, frame.strip_prefix(&WINDOW_UPDATE)) {
            window.withhold(u32::from_be_bytes(*increment.first_chunk()?));
            Some(Vec::new())
        } else if frame == BDP_ACK {
            self.acks.holds_back().then(Vec::new)
        } else {
            self.call_limit.rewrite(frame)
        }
    }

    pub(super) fn note_sent(&mut self, size_bytes: usize) {
        self.unsent_bytes -= size_bytes;
        self.acks.note_sent(size_bytes);
    }

    pub(super) fn note_received(&mut self, mut bytes: &[u8]) {
        let Some(window) = &mut self.window else { return };
        while let Some(header) = self.incoming.next_header(&mut bytes) {
            if header[3] == DATA {
                window.note_data(payload_bytes(&header));
            } else if header == SETTINGS_ACK {
                window.note_settings_ack(Instant::now());
            }
        }
    }

    /// Call it for each flush. It passes the frames that are due to `send`.
    pub(super) fn add_frames(&mut self, cx: &mut Context<'_>, mut send: impl FnMut(&[u8])) {
        assert_eq!(self.unsent_bytes, 0, "h2 flushes within a frame");
        if self.acks.releases(cx) {
            send(&BDP_ACK);
        }
        if let Some(increment) = self.window.as_mut().and_then(|window| window.grant(Instant::now)) {
            send(&WINDOW_UPDATE);
            send(&increment.to_be_bytes());
        }
    }
}

/// Finds the frame headers in what a client sends.
struct Incoming {
    header: [u8; HEADER_BYTES],
    /// How much of `header` has arrived.
    header_bytes: usize,
    /// The bytes before the next header.
    skipped_bytes: usize,
}

impl Incoming {
    /// Consumes `bytes` up to the end of the next header, or all of them.
    fn next_header(&mut self, bytes: &mut &[u8]) -> Option<[u8; HEADER_BYTES]> {
        let (skipped, rest) = bytes.split_at(self.skipped_bytes.min(bytes.len()));
        let (part, rest) = rest.split_at((HEADER_BYTES - self.header_bytes).min(rest.len()));
        self.header[self.header_bytes..][..part.len()].copy_from_slice(part);
        self.skipped_bytes -= skipped.len();
        self.header_bytes += part.len();
        *bytes = rest;
        (self.header_bytes == HEADER_BYTES).then(|| {
            (self.header_bytes, self.skipped_bytes) = (0, payload_bytes(&self.header));
            self.header
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::call_limit::Load;
    use super::*;
    use proptest::prelude::*;

    pub(in super::super) fn data_header(payload_bytes: usize) -> [u8; HEADER_BYTES] {
        let [_, high, middle, low] = u32::try_from(payload_bytes).unwrap().to_be_bytes();
        [high, middle, low, DATA, 0, 0, 0, 0, 1]
    }

    pub(in super::super) fn filter(window: Option<ConnectionWindow>) -> FrameFilter {
        FrameFilter::new(CallLimit::new(u32::MAX), window, MalformedRequests::default())
    }

    fn data_frame(payload: &[u8]) -> Vec<u8> {
        [&data_header(payload.len()), payload].concat()
    }

    proptest! {
        #[test]
        fn headers_are_found_wherever_reads_end(payloads: Vec<Vec<u8>>, read_bytes in 1..200_usize) {
            let frames = payloads.iter().flat_map(|payload| data_frame(payload));
            let sent = Vec::from_iter([7; PREFACE_BYTES].into_iter().chain(frames));
            let (mut incoming, mut found) = (filter(None).incoming, Vec::new());
            for mut read in sent.chunks(read_bytes) {
                found.extend(std::iter::from_fn(|| incoming.next_header(&mut read)));
            }
            prop_assert_eq!(found, Vec::from_iter(payloads.iter().map(|payload| data_header(payload.len()))));
        }

        #[test]
        fn frames_are_replaced_but_data_that_resembles_them_is_not(write_bytes in 1..40_usize) {
            let mut filter = filter(Some(ConnectionWindow::new(Instant::now())));
            let update = [&WINDOW_UPDATE[..], &[0, 1, 0, 0]].concat();
            // The filter now wants to hold back the next BDP_ACK, and to extend the next window setting.
            let load = Load { waiting: 98, others: 2, recent: 0, shares: 1 };
            prop_assert!(!filter.acks.holds_back() && filter.call_limit.update(load, || Some(256)));
            let setting = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 0, 1, 0, 0];
            let keepalive_ack = [&BDP_ACK[..HEADER_BYTES], &[0; 8]].concat();
            let data = [data_frame(&[&update[..], &BDP_ACK, &setting].concat()), keepalive_ack].concat();
            let written = [&data[..], &update, &data].concat();
            let (mut rest, mut sent) = (&written[..], Vec::new());
            while !rest.is_empty() {
                let (size_bytes, bytes) = match filter.inspect(rest) {
                    Verdict::Replace(size_bytes, frames) => (size_bytes, frames),
                    Verdict::Send(size_bytes) => {
                        let size_bytes = size_bytes.min(write_bytes);
                        filter.note_sent(size_bytes);
                        (size_bytes, rest[..size_bytes].to_vec())
                    }
                };
                sent.extend(bytes);
                rest = &rest[size_bytes..];
            }
            prop_assert_eq!(sent, data.repeat(2));
        }
    }
}
