//! Frames of HTTP/2 that cost their sender next to nothing, as fast as they can be sent: others are served in time, and no
//! memory is taken.

use crate::canary::{Canary, P99, are_in_time, quiet_member};
use detcd_testkit::raw::Connection;
use detcd_testkit::{Cluster, Process};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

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
const PUTS: usize = 60;
/// Each flooder's least, in frames: fewer would be no flood.
const FRAMES_MIN: usize = 1000;
const GROWN_KB_MAX: u64 = 32 * 1024;

/// A frame (RFC 9113, section 4.1).
fn frame(kind: u8, flags: u8, stream: u32, content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).unwrap().to_be_bytes();
    let head = [length[1], length[2], length[3], kind, flags];
    [&head, &stream.to_be_bytes()[..], content].concat()
}

/// What each flood begins with, and what follows for ever.
fn floods() -> Vec<(&'static str, Vec<u8>, Vec<u8>)> {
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

/// Puts beside a flood.
async fn puts_beside(member: &Process, quiet: &Cluster, beginning: &[u8], repeated: &[u8]) -> P99 {
    let counts: Vec<_> = (0..FLOODERS).map(|_| Arc::new(AtomicUsize::new(0))).collect();
    let mut flooders = tokio::task::JoinSet::new();
    for (number, sent) in counts.iter().enumerate() {
        let (to, sent) = (member.client_url.replace("http://", ""), Arc::clone(sent));
        flooders.spawn(flood(to, beginning.to_vec(), repeated.to_vec(), number % 2 == 0, sent));
    }
    let mut canary = Canary::at(member, quiet).await;
    let flooded = |sent: &Arc<AtomicUsize>| sent.load(Ordering::Relaxed) >= FRAMES_MIN;
    while canary.puts() < PUTS || !counts.iter().step_by(2).all(flooded) {
        canary.put().await;
    }
    canary.end().p99()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn floods_of_small_frames_delay_nobody_and_take_no_memory() {
    let _machine = crate::MACHINE.write().await;
    let (cluster, quiet) = (Cluster::alone(&[]).await, quiet_member().await);
    let member = &cluster.members[0];
    Connection::to(member).await.still_serves().await;
    for (name, beginning, repeated) in floods() {
        let before_kb = member.anon_kb();
        are_in_time(name, async || puts_beside(member, &quiet, &beginning, &repeated).await).await;
        let grown_kb = member.anon_kb().saturating_sub(before_kb);
        println!("{name}: {grown_kb} kB more");
        assert!(grown_kb < GROWN_KB_MAX, "{name}: {grown_kb} kB more");
    }
}
