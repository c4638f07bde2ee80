//! Sends a frame that exceeds `FRAME_BYTES_MAX` in parts, so that `--max-request-bytes` alone limits a write.
//!
//! Each part is a `Frame` message of its own (docs/data-format.md#peer-frame):
//!
//! ```text
//!   magic  length of the whole frame  bytes ...
//! ```

use super::FRAME_BYTES_MAX;
use crate::peer::pb::Frame;
use bytes::{Buf, Bytes, BytesMut};
use prost::Message;
use tonic::Status;

/// "dtpp", detcd peer part.
const MAGIC: &[u8] = b"dtpp";
const HEADER_BYTES: usize = MAGIC.len() + size_of::<u64>();
const PART_BYTES: usize = 4 * 1024 * 1024;

/// Splits a frame into messages. The first one carries the sender's URLs.
pub(super) fn split(frame: Vec<u8>, urls: Vec<String>) -> impl Iterator<Item = Frame> {
    split_above(Frame { frame: frame.into(), urls }, FRAME_BYTES_MAX, PART_BYTES)
}

fn split_above(mut rest: Frame, bytes_max: usize, part_bytes: usize) -> impl Iterator<Item = Frame> {
    let (is_split, length) = (rest.encoded_len() > bytes_max, (rest.frame.len() as u64).to_le_bytes());
    std::iter::from_fn(move || match rest.frame.len() {
        0 => None,
        left_bytes if is_split => {
            let part = rest.frame.split_to(part_bytes.min(left_bytes));
            Some(Frame {
                frame: [MAGIC, &length, &part].concat().into(),
                urls: std::mem::take(&mut rest.urls),
            })
        }
        _ => Some(std::mem::take(&mut rest)),
    })
}

/// Joins the parts that arrive on one stream.
#[derive(Debug, Default)]
pub(super) struct Parts {
    received: BytesMut,
    length: usize,
    urls: Vec<String>,
}

impl Parts {
    /// Returns a frame once it is complete. `admit` checks the start and length of each frame before the rest
    /// is buffered.
    pub(super) fn push(
        &mut self,
        message: Frame,
        admit: impl FnOnce(&Bytes, usize) -> Result<(), Status>,
    ) -> Result<Option<Frame>, Status> {
        let Frame { frame: mut part, urls } = message;
        let inconsistent = || Status::failed_precondition("the parts of a peer frame do not fit together");
        if !part.starts_with(MAGIC) || part.len() <= HEADER_BYTES {
            admit(&part, part.len())?;
            return if self.received.is_empty() {
                Ok(Some(Frame { frame: part, urls }))
            } else {
                Err(inconsistent())
            };
        }
        part.advance(MAGIC.len());
        let length = usize::try_from(part.get_u64_le()).unwrap_or(usize::MAX);
        if self.received.is_empty() {
            admit(&part, length)?;
            (self.length, self.urls) = (length, urls);
        }
        if length != self.length || part.len() > length - self.received.len() {
            return Err(inconsistent());
        }
        self.received.extend_from_slice(&part);
        Ok((self.received.len() == length).then(|| {
            let Parts { received, urls, .. } = std::mem::take(self);
            Frame { frame: received.freeze(), urls }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn frame(length: usize) -> Frame {
        Frame { frame: (0..length).map(|at| at as u8).collect(), urls: vec!["http://m:1".to_owned()] }
    }

    proptest! {
        #[test]
        fn frames_arrive_whole_and_are_admitted_once(
            lengths in prop::collection::vec(1..300_usize, 1..6),
            part_bytes in 1..70_usize,
        ) {
            let (mut parts, mut admitted, mut arrived) = (Parts::default(), Vec::new(), Vec::new());
            for message in lengths.iter().flat_map(|length| split_above(frame(*length), 100, part_bytes)) {
                prop_assert!(message.encoded_len() <= 100);
                let admit = |_: &Bytes, length| {
                    admitted.push(length);
                    Ok(())
                };
                arrived.extend(parts.push(message, admit).expect("the parts fit"));
            }
            prop_assert_eq!(arrived, Vec::from_iter(lengths.iter().copied().map(frame)));
            prop_assert_eq!(admitted, lengths);
        }
    }

    #[test]
    fn part_must_continue_an_admitted_frame() {
        let first_of = |length| split_above(frame(length), 100, 70).next().expect("a part");
        assert_eq!(first_of(200).frame[..14], *b"dtpp\xc8\0\0\0\0\0\0\0\0\x01");
        let mut parts = Parts::default();
        assert!(parts.push(first_of(200), |_, _| Err(Status::permission_denied(""))).is_err());
        assert!(parts.received.is_empty());
        // While a frame is incomplete, reject a whole frame, a part of another frame, and a part that exceeds
        // the announced length.
        for next in [frame(10), first_of(200), first_of(130)] {
            let mut parts = Parts::default();
            assert_eq!(parts.push(first_of(130), |_, _| Ok(())).expect("it is admitted"), None);
            assert!(parts.push(next, |_, _| Ok(())).is_err());
        }
    }
}
