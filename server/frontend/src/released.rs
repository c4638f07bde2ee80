//! Items of release bfecb36e that the server no longer uses. Members now track their standby themselves.

use crate::services::Services;
use crate::standby::Standby;
use http::HeaderMap;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

impl Services {
    /// Does nothing.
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
