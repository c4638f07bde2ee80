//! The interface to the place that holds an archive's objects.

use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;

/// Why a storage operation failed. After `Other`, a write may or may not have taken effect.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StorageError {
    /// There is no such object.
    #[error("not found")]
    NotFound,
    /// `Storage::create` found an object.
    #[error("already exists")]
    AlreadyExists,
    /// The volume is full, or a quota is reached.
    #[error("{0}")]
    Full(String),
    /// The medium cannot return the object's bytes.
    #[error("{0}")]
    Unreadable(String),
    /// The credentials or file permissions do not allow it.
    #[error("{0}")]
    Denied(String),
    /// The service does not support the request, or not at this size.
    #[error("{0}")]
    Unsupported(String),
    /// Any other failure.
    #[error("{0}")]
    Other(String),
}

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// Without its directory.
    pub name: String,
    /// Its length.
    pub size_bytes: u64,
    /// Changes when the object is rewritten: an entity tag, or a modification time.
    pub version: String,
}

/// An object store. Paths are relative to the archive, and separated by `/`. An object is visible only once it is complete
/// and durable. An operation that makes no progress must fail, because the caller sets no deadline.
#[async_trait]
pub trait Storage: Send + Sync {
    /// The names of the subdirectories, which may be empty. A missing directory has none.
    async fn dirs(&self, dir: &str) -> Result<Vec<String>, StorageError>;
    /// The objects in a directory, in any order. It may omit those whose names sort before `after`.
    async fn list(&self, dir: &str, after: &str) -> Result<Vec<Object>, StorageError>;
    /// Reads an object or a part of it.
    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes, StorageError>;
    /// Writes an object unless it exists. Of two concurrent calls, at most one succeeds.
    async fn create(&self, path: &str, bytes: Bytes) -> Result<(), StorageError>;
    /// Begins a large object, which replaces any existing one.
    async fn upload(&self, path: &str) -> Result<Box<dyn Upload>, StorageError>;
    /// Deletes objects. A missing one is not an error.
    async fn delete(&self, paths: Vec<String>) -> Result<(), StorageError>;
    /// The available space, if the storage knows it.
    async fn free_bytes(&self) -> Option<u64>;
}

/// A large object that is written in parts.
#[async_trait]
pub trait Upload: Send + Sync {
    /// Parts are numbered from 0, and all but the last have the same size. A part can be sent again.
    async fn put_part(&self, index: usize, offset: u64, bytes: Bytes) -> Result<(), StorageError>;
    /// Makes the object visible.
    async fn complete(&self) -> Result<(), StorageError>;
    /// Frees the parts, as far as possible.
    async fn abort(&self);
}
