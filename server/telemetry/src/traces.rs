//! OpenTelemetry spans for client requests, with etcd's names, attributes and batching.
//!
//! A request with a `traceparent` joins that trace and follows its sampling decision. Other requests start a trace at the
//! configured rate. No request waits for the export: spans are dropped when the collector falls behind.

mod otlp;
mod parent;

use detcd_engine::time::Time;
use detcd_flags::TraceSettings;
use detcd_member::line_limit::LineLimit;
use otlp::Collector;
use parent::Parent;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;
use tracing::warn;

/// Spans that wait to be sent, as many as etcd's; more are lost.
const SPANS_WAITING: usize = 2048;
/// Spans that are sent together, and how long the first of them waits for others.
const BATCH_SPANS_MAX: usize = 512;
const BATCH_TIME: Duration = Duration::from_secs(5);
/// For what is left when the process ends.
const END_MAX: Duration = Duration::from_secs(5);

/// What is sampled.
#[derive(Debug)]
pub struct Traces {
    per_million: u32,
    /// `None` is the end.
    ended: mpsc::Sender<Option<Ended>>,
}

/// A call that is sampled, from its beginning on.
#[derive(Debug)]
pub struct Span {
    ended: mpsc::Sender<Option<Ended>>,
    trace: u128,
    id: u64,
    /// 0 where the trace begins here.
    parent: u64,
    /// `service/method`.
    method: String,
    began: SystemTime,
}

/// One that has ended.
#[derive(Debug)]
struct Ended {
    trace: u128,
    id: u64,
    parent: u64,
    method: String,
    began: SystemTime,
    at: SystemTime,
    code: Code,
}

/// Sends what has ended.
#[derive(Debug)]
pub struct Exporter {
    ended: mpsc::Sender<Option<Ended>>,
    task: JoinHandle<()>,
}

/// Samples calls and sends them by these settings from now on.
pub fn start(settings: &TraceSettings) -> (Arc<Traces>, Exporter) {
    let (ended, waiting) = mpsc::channel(SPANS_WAITING);
    let task = tokio::spawn(send(Collector::new(settings), waiting));
    let traces = Traces { per_million: settings.per_million, ended: ended.clone() };
    (Arc::new(traces), Exporter { ended, task })
}

impl Traces {
    /// A call of `service/method` begins; `traceparent` is its client's header. `None` where it is not sampled.
    pub fn begin(&self, method: &str, traceparent: Option<&str>) -> Option<Span> {
        let parent = traceparent.and_then(Parent::parse);
        let (trace, parent) = match parent {
            Some(parent) if parent.is_sampled => (parent.trace, parent.span),
            Some(_) => return None,
            None => {
                let trace = (u128::from(random()) << 64) | u128::from(random());
                if !is_chosen(trace, self.per_million) {
                    return None;
                }
                (trace, 0)
            }
        };
        let (ended, began) = (self.ended.clone(), SystemTime::now());
        Some(Span { ended, trace, id: random(), parent, method: method.to_owned(), began })
    }
}

impl Span {
    /// The call has ended.
    pub fn end(&self, code: Code) {
        let Span { trace, id, parent, began, .. } = *self;
        let method = self.method.clone();
        let ended = Ended { trace, id, parent, method, began, at: SystemTime::now(), code };
        // Full: lost, as the collector is behind.
        drop(self.ended.try_send(Some(ended)));
    }
}

impl Exporter {
    /// Sends what is left, if the collector takes it soon.
    pub async fn end(self) {
        let sent = async {
            // A task that is gone has panicked, and said so.
            drop(self.ended.send(None).await);
            self.task.await
        };
        if timeout(END_MAX, sent).await.is_err() {
            warn!("timed out exporting the remaining spans");
        }
    }
}

async fn send(mut collector: Collector, ended: mpsc::Receiver<Option<Ended>>) {
    let (lines, since) = (LineLimit::new(), Instant::now());
    let ended = ReceiverStream::new(ended).map_while(|ended| ended);
    let mut batches = pin!(ended.chunks_timeout(BATCH_SPANS_MAX, BATCH_TIME));
    while let Some(batch) = batches.next().await {
        let spans = batch.len();
        if let Err(error) = collector.take(batch).await
            && let Some(left_out) = lines.due(Time::from_ms(since.elapsed().as_millis() as u64))
        {
            warn!(address = collector.address(), spans, error, left_out, "failed to export spans");
        }
    }
}

/// Of the same traces the same, whoever is asked, as OpenTelemetry has it: by the lower half of the id without its last bit.
fn is_chosen(trace: u128, per_million: u32) -> bool {
    let below = (u128::from(per_million) << 63) / 1_000_000;
    (trace & u128::from(u64::MAX)) >> 1 < below
}

/// An id; 0 is none.
fn random() -> u64 {
    RandomState::new().build_hasher().finish().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traces(per_million: u32) -> (Traces, mpsc::Receiver<Option<Ended>>) {
        let (ended, waiting) = mpsc::channel(2);
        (Traces { per_million, ended }, waiting)
    }

    #[test]
    fn span_joins_sampled_client_trace() {
        let (traces, mut ended) = traces(0);
        let parent = |flags: &str| format!("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-{flags}");
        assert!(traces.begin("a.B/C", Some(&parent("00"))).is_none());
        assert!(traces.begin("a.B/C", None).is_none());
        let span = traces.begin("a.B/C", Some(&parent("01"))).unwrap();
        for _ in 0..3 {
            span.end(Code::NotFound);
        }
        let ended = [ended.try_recv(), ended.try_recv()].map(|ended| ended.unwrap().unwrap());
        let Ended { trace, parent, method, code, .. } = &ended[0];
        assert_eq!((*trace, *parent), (0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c, 0xb7ad_6b71_6920_3331));
        assert_eq!((method.as_str(), *code), ("a.B/C", Code::NotFound));
    }

    #[test]
    fn new_traces_follow_sampling_rate() {
        assert!(traces(1_000_000).0.begin("a.B/C", Some("none")).is_some_and(|span| span.parent == 0));
        let half = 1_u128 << 63;
        assert!(is_chosen(half - 1, 500_000) && !is_chosen(half, 500_000));
        assert!(is_chosen(u128::MAX, 1_000_000) && !is_chosen(0, 0));
    }
}
