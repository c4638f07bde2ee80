//! Converts between etcd's protobuf messages and the engine's types. It contains no request logic.
//!
//! `kv`, `txn`, `lease`, `cluster`, `maintenance`, `auth` and `watch` convert requests and responses. `error`
//! maps errors to gRPC codes. Three messages are hand-written: `key_value` and `event` make up most of the
//! traffic and encode directly from the engine's data, and `encoded_txn` defers decoding a transaction until
//! its operations are counted.

pub mod auth;
pub mod cluster;
mod encoded_txn;
pub mod error;
mod event;
mod field;
mod header;
mod key_value;
pub mod kv;
pub mod lease;
pub mod maintenance;
pub mod txn;
pub mod watch;

pub use encoded_txn::EncodedTxn;
pub use event::{DecodedEvent, Event, encode_batch};
pub use header::Headers;
pub(crate) use header::within_txn;
pub use key_value::KeyValue;

pub use crate::released::wire::*;
