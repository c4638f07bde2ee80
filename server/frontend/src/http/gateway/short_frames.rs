//! Turns a client's large or fragmented WebSocket messages into short ones.
//!
//! tungstenite reads a whole message before it returns any of it, so a large request could not wait for memory. The gateway
//! joins all messages into one body, and so does not depend on their boundaries.

use std::convert::Infallible;
use std::io::{self, Cursor};
use tokio::io::{AsyncBufRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

/// A multiple of the mask's four bytes, so that every part has the same mask.
pub(super) const PART_BYTES: usize = 8 * 1024;

/// Runs until either side ends.
pub(super) async fn copy(
    mut from: impl AsyncBufRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<Infallible> {
    loop {
        let mut bytes = Vec::new();
        let (mut header, mut left_bytes) = loop {
            bytes.push(from.read_u8().await?);
            if let Some(parsed) = FrameHeader::parse(&mut Cursor::new(&bytes)).map_err(io::Error::other)? {
                break parsed;
            }
        };
        if let OpCode::Data(kind) = header.opcode
            && (left_bytes > PART_BYTES as u64 || !header.is_final || kind == Data::Continue)
        {
            // A part of a text may end within a character.
            (header.opcode, header.is_final) = (OpCode::Data(Data::Binary), true);
        }
        loop {
            let part_bytes = left_bytes.min(PART_BYTES as u64);
            bytes.clear();
            header.format(part_bytes, &mut bytes).map_err(io::Error::other)?;
            let start = bytes.len();
            bytes.resize(start + part_bytes as usize, 0);
            from.read_exact(&mut bytes[start..]).await?;
            to.write_all(&bytes).await?;
            left_bytes -= part_bytes;
            if left_bytes == 0 {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use proptest::prelude::*;
    use tokio_tungstenite::tungstenite::protocol::frame::Frame;
    use tokio_tungstenite::tungstenite::protocol::{Message, Role, WebSocket};

    proptest! {
        #[test]
        fn data_and_pings_survive_splitting_into_short_messages(
            frames in prop::collection::vec((prop_oneof![0..50_usize, 2700..6000_usize], any::<bool>()), 1..5),
        ) {
            let mut client = WebSocket::from_raw_socket(Cursor::new(Vec::new()), Role::Client, None);
            let (mut kind, mut expected) = (Data::Text, String::new());
            for (characters, is_final) in frames {
                let text = "€".repeat(characters);
                expected.extend([&text, "ping"]);
                client.send(Message::Frame(Frame::message(text, OpCode::Data(kind), is_final)))?;
                client.send(Message::Ping("ping".into()))?;
                kind = if is_final { Data::Text } else { Data::Continue };
            }
            let (mut copied, mut received) = (Vec::new(), Vec::new());
            let Err(end) = copy(&client.get_ref().get_ref()[..], &mut copied).now_or_never().unwrap();
            prop_assert_eq!(end.kind(), io::ErrorKind::UnexpectedEof);
            let mut server = WebSocket::from_partially_read(io::empty(), copied, Role::Server, None);
            while let Ok(message) = server.read() {
                prop_assert!(message.len() <= PART_BYTES);
                received.extend_from_slice(&message.into_data());
            }
            prop_assert!(received == expected.as_bytes());
        }
    }
}
