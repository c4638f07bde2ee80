//! Streams the difference between two states of a range.

use crate::ctl::failure::Failure;
use crate::ctl::session::{Session, Times};
use bytes::Bytes;
use detcd_member::pb::{RangeRequest, RangeStreamResponse};
use detcd_member::wire::KeyValue;
use std::cmp::Ordering;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Streaming;

/// The write that reverts one key.
pub(super) struct Step {
    pub(super) key: Bytes,
    /// `None` deletes the key.
    pub(super) value: Option<Bytes>,
    pub(super) lease: i64,
    /// At the preview; 0 if the key did not exist.
    pub(super) mod_revision: i64,
    /// The key at the preview.
    pub(super) current: Option<KeyValue>,
}

impl Step {
    pub(super) fn action(&self) -> &'static str {
        match (&self.value, self.mod_revision) {
            (None, _) => "delete",
            (Some(_), 0) => "create",
            (Some(_), _) => "update",
        }
    }
}

struct Keys {
    /// `None` if all keys are in `received`.
    chunks: Option<Streaming<RangeStreamResponse>>,
    received: VecDeque<KeyValue>,
    timeout: Duration,
}

impl Keys {
    async fn open(session: &mut Session, range: &RangeRequest, revision: i64) -> Result<Keys, Failure> {
        let request = RangeRequest { revision, ..range.clone() };
        let chunks = session
            .ask(Times::Any, request, async |mut member, request| member.kv.range_stream(request).await);
        Ok(Keys {
            chunks: Some(chunks.await?),
            received: VecDeque::new(),
            timeout: session.settings.answer_max,
        })
    }

    async fn peek(&mut self) -> Result<Option<&[u8]>, Failure> {
        while self.received.is_empty()
            && let Some(chunks) = &mut self.chunks
        {
            let chunk = timeout(self.timeout, chunks.message()).await;
            let Some(chunk) = chunk.map_err(|_| Failure::error("context deadline exceeded"))?? else { break };
            self.received = chunk.range_response.unwrap_or_default().kvs.into();
        }
        Ok(self.received.front().map(KeyValue::key))
    }
}

/// The state to return to.
pub(super) enum Target {
    Revision(i64),
    /// From an archive, in key order.
    Keys(Vec<KeyValue>),
}

pub(super) struct Diff {
    target: Keys,
    preview: Keys,
    only_deleted: bool,
}

impl Diff {
    pub(super) async fn open(
        session: &mut Session,
        range: &RangeRequest,
        target: &Target,
        preview: i64,
        only_deleted: bool,
    ) -> Result<Diff, Failure> {
        let target = match target {
            Target::Revision(revision) => Keys::open(session, range, *revision).await?,
            Target::Keys(keys) => {
                Keys { chunks: None, received: keys.clone().into(), timeout: Duration::ZERO }
            }
        };
        Ok(Diff { target, preview: Keys::open(session, range, preview).await?, only_deleted })
    }

    /// In key order.
    pub(super) async fn next(&mut self) -> Result<Option<Step>, Failure> {
        loop {
            let order = match (self.target.peek().await?, self.preview.peek().await?) {
                (None, None) => return Ok(None),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(target), Some(preview)) => target.cmp(preview),
            };
            let target = self.target.received.pop_front_if(|_| order.is_le());
            let preview = self.preview.received.pop_front_if(|_| order.is_ge());
            let is_wanted = !self.only_deleted || preview.is_none();
            if is_wanted && target.as_ref().map(content) != preview.as_ref().map(content) {
                return Ok(Some(Step {
                    key: Bytes::copy_from_slice(
                        target.as_ref().or(preview.as_ref()).expect("they differ").key(),
                    ),
                    value: target.as_ref().map(|kv| Bytes::copy_from_slice(kv.value())),
                    lease: target.map_or(0, |kv| kv.lease()),
                    mod_revision: preview.as_ref().map_or(0, KeyValue::mod_revision),
                    current: preview,
                }));
            }
        }
    }
}

/// What a revert restores of a key.
pub(super) fn content(kv: &KeyValue) -> (&[u8], i64) {
    (kv.value(), kv.lease())
}
