//! Samples the cluster's revision together with the state that a watch does not show.

use super::time::now_ms;
use crate::remote::cluster::Cluster;
use crate::remote::error::{At, Error, SOURCE};
use detcd_member::pb::detcdpb::{SampleRequest, SampleResponse};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Streaming};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Sample {
    pub(super) state: SampleResponse,
    pub(super) is_full: bool,
    /// The cluster had this state at some moment between these two.
    pub(super) asked_ms: i64,
    pub(super) answered_ms: i64,
}

pub(super) struct Sampler {
    requests: mpsc::UnboundedSender<SampleRequest>,
    responses: Streaming<SampleResponse>,
}

/// Fails if a member stalls without closing its connection.
pub(super) async fn in_time<T>(response: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let late =
        |_| Error::transient(format!("{SOURCE} did not respond within {} s", RESPONSE_TIMEOUT.as_secs()));
    timeout(RESPONSE_TIMEOUT, response).await.map_err(late)?
}

impl Sampler {
    pub(super) async fn open(cluster: &Cluster) -> Result<Sampler, Error> {
        let (requests, queue) = mpsc::unbounded_channel();
        let open = async {
            match cluster.operations().sample(UnboundedReceiverStream::new(queue)).await {
                Err(status) if status.code() == Code::Unimplemented => Err(Error::Fatal(format!(
                    "{} does not support continuous backup; name a member of a current detcd release, not a proxy",
                    cluster.url
                ))),
                responses => responses.at(SOURCE),
            }
        };
        Ok(Sampler { requests, responses: in_time(open).await? })
    }

    /// Unless `is_full`, its entries are the changes since the previous sample.
    pub(super) async fn take(&mut self, is_full: bool) -> Result<Sample, Error> {
        let asked_ms = now_ms();
        // If the stream has ended, the response says why.
        _ = self.requests.send(SampleRequest { is_full });
        let state =
            in_time(async { self.responses.message().await.map_err(|status| Error::of(SOURCE, &status)) });
        let state = state.await?.ok_or_else(|| Error::stream_closed(SOURCE))?;
        Ok(Sample { state, is_full, asked_ms, answered_ms: now_ms() })
    }
}
