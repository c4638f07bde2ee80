//! HTTP/2 frames that cost their sender almost nothing, sent as fast as possible.

use crate::Process;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;

/// Connections that flood at the same time: every second one never reads what it is answered.
const FLOODERS: usize = 2;
/// Each flooder's least, in frames: fewer would be no flood.
const FRAMES_MIN: usize = 1000;

/// A frame (RFC 9113, section 4.1).
fn frame(kind: u8, flags: u8, stream: u32, content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).unwrap().to_be_bytes();
    let head = [length[1], length[2], length[3], kind, flags];
    [&head, &stream.to_be_bytes()[..], content].concat()
}

/// What each flood begins with, and what follows for ever.
pub fn kinds() -> Vec<(&'static str, Vec<u8>, Vec<u8>)> {
    // A POST to "/": fields of the static table (RFC 7541, appendix A), and an authority of one letter.
    let request = b"\x83\x86\x84\x01\x01a";
    let open = frame(HEADERS, 4, 1, request);
    // Windows of all calls are to be counted anew each time.
    let window = |bytes: u32| [&[0, 4][..], &bytes.to_be_bytes()].concat();
    let windows = [frame(SETTINGS, 0, 0, &window(1)), frame(SETTINGS, 0, 0, &window(1 << 20))].concat();
    vec![
        ("empty SETTINGS", Vec::new(), frame(SETTINGS, 0, 0, b"")),
        ("SETTINGS that change windows", open.clone(), windows),
        ("PING", Vec::new(), frame(PING, 0, 0, b"are you?")),
        ("empty CONTINUATION", frame(HEADERS, 0, 1, request), frame(CONTINUATION, 0, 1, b"")),
        (
            "CONTINUATION with a header each",
            frame(HEADERS, 0, 1, request),
            frame(CONTINUATION, 0, 1, b"\0\x01a\x01b"),
        ),
        ("empty DATA", open.clone(), frame(DATA, 0, 1, b"")),
        ("PRIORITY", Vec::new(), frame(PRIORITY, 0, 1, &[0, 0, 0, 3, 7])),
        ("WINDOW_UPDATE", open, frame(WINDOW_UPDATE, 0, 0, &[0, 0, 0, 1])),
    ]
}

/// Sends them for as long as it may run, on a new connection wherever one is ended.
async fn flood(to: String, beginning: Vec<u8>, repeated: Vec<u8>, reads: bool, sent: Arc<AtomicUsize>) {
    const TOGETHER: usize = 1000;
    let frames = repeated.repeat(TOGETHER);
    loop {
        let (mut answers, mut connection) = TcpStream::connect(&to).await.unwrap().into_split();
        let answers = tokio::spawn(async move {
            let mut read = vec![0; 64 * 1024];
            while reads && answers.read(&mut read).await.is_ok_and(|length| length > 0) {}
            answers
        });
        let hello = [PREFACE, &frame(SETTINGS, 0, 0, b""), &beginning].concat();
        let mut is_open = connection.write_all(&hello).await.is_ok();
        while is_open {
            is_open = connection.write_all(&frames).await.is_ok();
            sent.fetch_add(TOGETHER, Ordering::Relaxed);
        }
        drop(answers.await);
    }
}

/// A flood that runs until it is dropped.
pub struct Flood {
    counts: Vec<Arc<AtomicUsize>>,
    _flooders: JoinSet<()>,
}

impl Flood {
    pub fn start(member: &Process, beginning: &[u8], repeated: &[u8]) -> Flood {
        let counts: Vec<_> = (0..FLOODERS).map(|_| Arc::new(AtomicUsize::new(0))).collect();
        let mut flooders = JoinSet::new();
        for (number, sent) in counts.iter().enumerate() {
            let (to, sent) = (member.client_url.replace("http://", ""), Arc::clone(sent));
            flooders.spawn(flood(to, beginning.to_vec(), repeated.to_vec(), number % 2 == 0, sent));
        }
        Flood { counts, _flooders: flooders }
    }

    /// Whether each connection that reads its responses has sent enough frames.
    pub fn is_established(&self) -> bool {
        self.counts.iter().step_by(2).all(|sent| sent.load(Ordering::Relaxed) >= FRAMES_MIN)
    }
}
