//! A continuous archive of a cluster, and point-in-time restore from it. This crate is internal, and its API is not stable.
//!
//! An archive consists of *chains*. A chain is an unbroken log of *segments*, with snapshots that point into it. A new chain
//! begins only if the previous one cannot be continued. Most segments end in a *cut*: a consistent sample of the time, the
//! leases and the auth state. docs/data-format.md specifies the objects.
//!
//! The `Archiver` appends to an archive, audits it and trims it. `survey` and `verify` inspect it. `rebuild` writes the
//! state at a revision or time as an ordinary snapshot file.
//!
//! The crate does no I/O of its own and spawns no tasks. It reaches the world through `Storage`, `Source`, `Clock` and
//! `Reporter`, so the simulator runs the same code as `detcd backup`.
#![doc(hidden)]

mod anchor;
mod archive;
mod archiver;
mod audit;
mod encryption;
mod error;
mod format;
mod generations;
mod host;
mod inventory;
mod log_reader;
mod log_writer;
mod plan;
mod rebuild;
mod resume;
mod retention;
mod shortage;
mod snapshot;
mod source;
mod storage;
mod succession;
mod survey;
pub mod time;
mod timekeeper;

pub use archive::Archive;
pub use archiver::{Archiver, Settings, Status};
pub use encryption::{Identities, Recipients, generate_key};
pub use error::Error;
pub use format::{Change, Entry, Revision};
pub use host::{Clock, Reporter};
pub use plan::Target;
pub use rebuild::{Rebuilt, Scratch, rebuild};
pub use resume::lists_member;
pub use retention::RetentionFlags;
pub use source::{Connection, Feed, Sample, Snapshot, Source};
pub use storage::{Object, Storage, StorageError, Upload};
pub use succession::Succession;
pub use survey::{Point, Span, Survey, survey, verify};
