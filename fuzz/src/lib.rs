//! Bytes from outside, made up by a fuzzer, against everything that reads them.
//!
//! A target is a function from bytes to nothing that panics where detcd is wrong. Its first byte says how the rest is
//! meant: as the very bytes that a client, a peer or a disk would hand over, or as choices (`draw`) that a message, a
//! file or a history is made of. The first finds what no sender would write, the second gets past checksums and lengths
//! to what lies behind. Every run is held against bounds of memory and time (`cost`).
//!
//! `fuzz_targets/` makes programs for libFuzzer of them, `tests/corpus.rs` runs all of them over what is kept in
//! `corpus/`, and docs/testing.md says how to hunt, to shrink and what to do with a find.

pub mod archive_read;
pub mod auth_decide;
pub mod backup_read;
pub mod certificate_chain;
pub mod cluster;
pub mod command_decode;
pub mod cost;
pub mod draw;
pub mod duration_parse;
pub mod engine_step;
pub mod first_bytes;
pub mod flags_parse;
pub mod gateway_body;
pub mod lease_ops;
pub mod peer_frame;
pub mod range_parse;
pub mod reference;
pub mod snapshot_decode;
pub mod storage_decode;
pub mod txn_parse;
pub mod wal_recover;
pub mod watch_stream;

// The module is private to `detcd-net`, whose other code and dependencies would lengthen the build.
#[path = "../../server/net/src/tls/x509/mod.rs"]
#[allow(dead_code, unused_imports, reason = "no handshake is fuzzed")]
mod x509;

// What counts branches, where they are counted (.ci/covered): the tests need it as the programs of `fuzz_targets/` do.
use libfuzzer_sys as _;

/// The first byte of an input that is to be taken as it is. Any other means choices.
pub const AS_IT_IS: u8 = b'=';

/// A name and what it runs.
pub type Target = (&'static str, fn(&[u8]));

/// All of them.
pub const TARGETS: [Target; 22] = [
    ("txn_parse", txn_parse::run),
    ("range_parse", range_parse::run),
    ("watch_stream", watch_stream::run),
    ("lease_ops", lease_ops::run),
    ("auth_decide", auth_decide::run),
    ("command_decode", command_decode::run),
    ("wal_recover", wal_recover::run),
    ("snapshot_decode", snapshot_decode::run),
    ("manifest_decode", storage_decode::manifest),
    ("index_run_decode", storage_decode::index_run),
    ("receipt_decode", storage_decode::receipt),
    ("value_footer_decode", storage_decode::value_footer),
    ("backup_read", backup_read::run),
    ("archive_read", archive_read::run),
    ("peer_frame", peer_frame::run),
    ("engine_step", engine_step::run),
    ("duration_parse", duration_parse::run),
    ("config_file", flags_parse::config_file),
    ("command_line", flags_parse::command_line),
    ("gateway_body", gateway_body::run),
    ("first_bytes", first_bytes::run),
    ("certificate_chain", certificate_chain::run),
];

/// An input's body, and whether it is to be taken as it is.
fn split(input: &[u8]) -> (bool, &[u8]) {
    match input {
        [AS_IT_IS, body @ ..] => (true, body),
        [_, body @ ..] => (false, body),
        [] => (false, input),
    }
}
