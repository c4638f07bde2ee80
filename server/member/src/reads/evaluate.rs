//! Evaluates reads, and loads the values that they compare, sort or return.

use super::MemberHandle;
use crate::disk::DiskError;
use crate::storage::value_store::{Caching, Loader};
use detcd_engine::effects::{Read, ReadQuery};
use detcd_engine::request::{Reply, RequestError};
use detcd_engine::storage::Values;
use std::io;

/// Larger responses bypass the cache.
const CACHED_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Logs a failed load, and returns the client's error.
pub(crate) fn load_failed(error: DiskError) -> RequestError {
    tracing::error!(%error, "failed to read a value for a client");
    // After an I/O error, clients should retry, perhaps on another member.
    if error.cause.kind() == io::ErrorKind::InvalidData {
        RequestError::Corrupt
    } else {
        RequestError::Timeout
    }
}

impl MemberHandle {
    /// The loaded reply to a read, and whether it was large enough for the reader threads.
    pub(crate) async fn evaluate(&self, read: Box<Read>) -> Result<(Reply, bool), RequestError> {
        if let Some(reply) = self.evaluate_here(&read) {
            return Ok((self.load_reply(reply?, read.view.values()).await?, false));
        }
        let (values, has_written) = (read.view.values().clone(), matches!(read.query, ReadQuery::Rest(_)));
        let evaluated = async {
            let read = self.provide(read).await?;
            let reply = self.evaluate_elsewhere(read, Read::evaluate).await?;
            Ok((self.load_reply(reply, &values).await?, true))
        };
        // The transaction's writes were applied, so the client must not conclude that it failed.
        evaluated.await.map_err(|error| if has_written { RequestError::Timeout } else { error })
    }

    /// Loads the values that a read compares or sorts.
    pub(crate) async fn provide(&self, mut read: Box<Read>) -> Result<Box<Read>, RequestError> {
        let mut size_bytes = 0;
        while read.may_read_values() {
            let (missing, back) = self.elsewhere(move || (read.missing_values(), read)).await?;
            read = back;
            let Some(missing) = missing else { break };
            size_bytes += missing.size_bytes() as u64;
            self.admit_load(size_bytes)?;
            read.view.provide(self.store.provide(missing).await.map_err(load_failed)?);
        }
        Ok(read)
    }

    /// Loads all values that a reply returns.
    pub(crate) async fn load_reply(&self, mut reply: Reply, values: &Values) -> Result<Reply, RequestError> {
        let mut stubs = reply.response.stubs();
        stubs.retain_mut(|stub| !self.store.load_from_memory(values, stub));
        if !stubs.is_empty() {
            let size_bytes = stubs.iter().map(|stub| stub.value_bytes() as u64).sum();
            self.admit_load(size_bytes)?;
            // Boxed, so that the future of a read from memory stays small.
            Box::pin(self.loader(values, size_bytes).load(stubs)).await.map_err(load_failed)?;
        }
        Ok(reply)
    }

    /// A loader for a response of this size.
    pub(crate) fn loader(&self, values: &Values, size_bytes: u64) -> Loader {
        self.store
            .loader(values, if size_bytes <= CACHED_BYTES_MAX { Caching::Fill } else { Caching::Bypass })
    }

    pub(crate) fn admit_load(&self, size_bytes: u64) -> Result<(), RequestError> {
        let limit_bytes = self.store.limits().request_bytes;
        if size_bytes > limit_bytes {
            tracing::warn!(
                size_bytes,
                limit_bytes,
                "rejected a request that needs too many values in memory at once; use a limit or a Range in key \
                 order, or raise --memory-budget-bytes"
            );
            return Err(RequestError::RequestTooLarge);
        }
        Ok(())
    }
}
