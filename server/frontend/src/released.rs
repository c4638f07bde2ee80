//! Items of release bfecb36e that the server no longer uses.

use crate::services::{Direct, Services, UnaryHandler};
use crate::standby::Standby;
use bytes::Bytes;
use detcd_codec::frame::Framed;
use http::HeaderMap;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use tonic::Status;
use tonic::metadata::MetadataMap;

impl Services {
    /// Answers a direct method, with all its values in memory.
    pub async fn answer(
        &self,
        method: Direct,
        metadata: &MetadataMap,
        message: Bytes,
    ) -> Result<Framed, Status> {
        let handler = match method {
            Direct::Range => UnaryHandler::Range,
            Direct::Put => UnaryHandler::Put,
            Direct::Txn => UnaryHandler::Txn,
        };
        let Framed { first, rest } = self.answer_unary(handler, metadata, message).await?;
        let Some(rest) = rest else { return Ok(Framed { first, rest: None }) };
        Ok(Framed { first, rest: Some(Box::new(rest.into_loaded().await?)) })
    }

    /// Does nothing. Members track their standby themselves.
    pub fn with_standby(self, _: Arc<Standby>) -> Services {
        self
    }
}

impl Standby {
    /// Does nothing.
    pub fn note(&self, _path: &str, _metadata: &HeaderMap) {}
}

// It only reads a value that the member publishes, so a panic cannot leave it half updated.
impl UnwindSafe for Standby {}
impl RefUnwindSafe for Standby {}
