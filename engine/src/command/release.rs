//! Encodes and decodes the steps of a downgrade.

use super::DowngradeStep;
use crate::codec::{DecodeError, Decoder, Encode};
use crate::release::{Release, put_release, read_release};
use bytes::BytesMut;

pub(super) fn put_downgrade(out: &mut BytesMut, step: DowngradeStep) {
    let (kind, to) = match step {
        DowngradeStep::Enable(to) => (1, Some(to)),
        DowngradeStep::Lower(to) => (2, Some(to)),
        DowngradeStep::Cancel => (3, None),
    };
    out.put_u8_field(kind);
    put_release(out, to);
}

pub(super) fn decode_downgrade(from: &mut Decoder) -> Result<DowngradeStep, DecodeError> {
    let kind = from.u8("downgrade action")?;
    match (kind, read_release(from)?) {
        (1, Some(to)) => Ok(DowngradeStep::Enable(to)),
        (2, Some(to)) => Ok(DowngradeStep::Lower(to)),
        (3, None) => Ok(DowngradeStep::Cancel),
        (kind, to) => Err(from.error("downgrade action", unknown(kind, to))),
    }
}

fn unknown(kind: u8, to: Option<Release>) -> String {
    format!("expected action 1 or 2 with a release, or 3 without one; found {kind} and {to:?}")
}
