//! The files of a data directory (docs/data-format.md), on top of [`Disk`](crate::disk::Disk).
//!
//! The engine defines the formats and decides what to write and when; `detcd_engine::storage` describes the
//! life of a value. These modules do the I/O, in an order that is crash-safe at every point.

pub mod at_rest;
pub(crate) mod checkpoint;
pub mod data_dir;
#[doc(hidden)]
pub mod downgrade;
pub(crate) mod inventory;
pub(crate) mod markers;
pub(crate) mod pending_reads;
pub(crate) mod set_aside;
pub mod snapshot_file;
pub(crate) mod upgrade;
pub(crate) mod value_store;
pub mod wal;
