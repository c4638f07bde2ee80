//! Rejects writes that this member could not apply because of unreadable values.
//!
//! A write that is in the log cannot be skipped. If applying it requires a value that no member has, it
//! blocks all later writes until the directory is salvaged. If only its response requires the value, the
//! write is applied but the response is lost.

use super::MemberHandle;
use crate::admission::write_bytes;
use crate::callers::Proof;
use crate::reads::{Purpose, ReadError, Source};
use crate::storage::value_store::{Unreadable, Verdict};
use detcd_engine::request::{Caller, Request, RequestError};
use detcd_engine::storage::uses_by_request;

impl MemberHandle {
    /// Fails if the apply loop is blocked, or if the write may read a known unreadable value that still
    /// cannot be loaded.
    pub(super) async fn reject_doomed_write(
        &self,
        proof: &Proof,
        request: &Request,
    ) -> Result<(), ReadError> {
        if write_bytes(request).is_none() {
            return Ok(());
        }
        let loaded = match self.store.damage.blocking_value() {
            Some(stub) => Err(ReadError::Lost(Unreadable { stub, verdict: Verdict::Lost })),
            None => self.load_damaged_inputs(request).await,
        };
        match loaded {
            // Return a generic error that omits the key, which the caller may not have permission to read.
            Err(ReadError::Lost(_)) if self.status().auth_enabled && !self.is_root(proof).await => {
                Err(RequestError::Corrupt.into())
            }
            loaded => loaded,
        }
    }

    async fn load_damaged_inputs(&self, request: &Request) -> Result<(), ReadError> {
        let mut stubs = self.store.damage.versions();
        stubs.retain(|stub| !uses_by_request(request, stub.key()).is_empty());
        if stubs.is_empty() {
            return Ok(());
        }
        let state = self.state().await?;
        let view = state.store();
        stubs
            .retain(|stub| view.get(stub.key()).is_some_and(|current| current.position() == stub.position()));
        Source::new(&self.store, view.values()).load(stubs.as_mut_slice(), Purpose::STREAM).await.map(drop)
    }

    async fn is_root(&self, proof: &Proof) -> bool {
        matches!(self.caller(proof).await, Ok(Caller::User(identity)) if identity.name == "root")
    }
}
