//! Bounds the lists in a peer request before it is decoded. An empty item takes 2 bytes encoded, and up to 80
//! decoded.

use bytes::Buf;
use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;

/// The limit on the field count: four times the number of values that a member requests at once.
const FIELDS_MAX: usize = 1024;
/// The fields of `FetchRequest` that contain lists: `values` and `place`. No other request has a list below
/// its top level.
const FETCH_LISTS: &[u32] = &[4, 8];

/// Checks one encoded message of the peer call at `path`.
///
/// # Errors
/// Fails if the message has too many fields. A malformed message passes if its valid prefix does, and the
/// decoder then rejects it.
pub fn check_field_count(path: &str, message: &[u8]) -> Result<(), Status> {
    let (nested, mut count) = (if path.ends_with("/Fetch") { FETCH_LISTS } else { &[] }, 0);
    _ = count_fields(message, nested, &mut count);
    if count > FIELDS_MAX {
        return Err(Status::invalid_argument(format!("peer request has more than {FIELDS_MAX} fields")));
    }
    Ok(())
}

fn count_fields(mut message: &[u8], nested: &[u32], count: &mut usize) -> Result<(), DecodeError> {
    while message.has_remaining() && *count <= FIELDS_MAX {
        *count += 1;
        let (tag, wire_type) = decode_key(&mut message)?;
        if wire_type == WireType::LengthDelimited && nested.contains(&tag) {
            let mut field = message;
            let length = usize::try_from(decode_varint(&mut field)?).unwrap_or(usize::MAX);
            count_fields(&field[..length.min(field.len())], &[], count)?;
        }
        skip_field(wire_type, tag, &mut message, DecodeContext::default())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::pb::fetch_request::Wanted;
    use crate::peer::pb::{Application, FetchRequest, Frame, WantedValue, WantedValues};
    use prost::Message;

    #[test]
    fn every_list_of_a_peer_request_is_bounded() {
        let fetch = |wanted| FetchRequest { wanted: Some(wanted), ..FetchRequest::default() }.encode_to_vec();
        for (count, is_accepted) in [(256, true), (FIELDS_MAX + 1, false)] {
            let (urls, values) = (vec![String::new(); count], vec![WantedValue::default(); count]);
            let application = Application { peer_urls: urls.clone(), ..Application::default() };
            for (path, message) in [
                ("/detcd.peer.Repair/Fetch", fetch(Wanted::Values(WantedValues { values }))),
                ("/detcd.peer.Repair/Fetch", fetch(Wanted::Place(application))),
                ("/detcd.peer.Peer/Messages", Frame { urls, ..Frame::default() }.encode_to_vec()),
            ] {
                assert_eq!(check_field_count(path, &message).is_ok(), is_accepted, "{count} items to {path}");
            }
        }
    }
}
