//! Assembles the Prometheus metrics: the member's measurements (`detcd_member::metrics`), its counters and sizes
//! (`member`), queues and lag (`waiting`), gRPC calls (`calls`), the process (`go`), and etcd metrics that do not
//! apply to detcd (`unused`).

mod calls;
mod certificates;
pub mod counted;
mod family;
mod go;
mod handled;
mod health;
mod member;
mod process;
mod scrapes;
mod slow_request;
mod unused;
mod waiting;

pub use calls::{Call, CallMetrics, MethodMetrics};
pub use certificates::register_certificates;
pub use go::{resident_bytes, tell_tasks};
pub use health::HealthMetrics;

use crate::traces::Traces;
use detcd_flags::GateState;
use detcd_member::handle::MemberHandle;
use detcd_member::metrics::Names;
use prometheus::proto::MetricFamily;
use prometheus::{Registry, TextEncoder};
use scrapes::ScrapeMetrics;
use std::sync::Arc;
use std::time::Duration;

/// What the text is, for HTTP.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";

/// For what only the main loop knows. One that is held up longer is left out, and the rest is told.
const MAIN_LOOP_TIMEOUT: Duration = Duration::from_secs(1);

/// What serving a member measures.
#[derive(Debug)]
pub struct ServingMetrics {
    pub calls: Arc<CallMetrics>,
    pub health: HealthMetrics,
    scrapes: ScrapeMetrics,
}

impl ServingMetrics {
    /// See `CallMetrics::new`.
    pub fn new(
        registry: &Registry,
        is_extensive: bool,
        slow_after: Duration,
        traces: Option<Arc<Traces>>,
    ) -> ServingMetrics {
        ServingMetrics {
            calls: CallMetrics::new(registry, is_extensive, slow_after, traces),
            health: HealthMetrics::new(registry),
            scrapes: ScrapeMetrics::new(registry),
        }
    }
}

/// Tells what `--feature-gates` says, whatever follows from it.
pub fn tell_gates(registry: &Registry, gates: &[GateState]) {
    let enabled = Names(registry).gauges(
        "etcd_server_feature_enabled",
        "Whether each feature gate is enabled (1) or disabled (0).",
        &["name", "stage"],
    );
    for GateState { name, stage, is_on } in gates {
        enabled.with_label_values(&[name, stage]).set(i64::from(*is_on));
    }
}

/// All of it, in Prometheus' text format.
pub async fn text(member: &MemberHandle, serving: &ServingMetrics) -> String {
    let scrape = serving.scrapes.begin();
    let measured = tokio::time::timeout(MAIN_LOOP_TIMEOUT, member.measurements()).await.ok().flatten();
    let mut families = member.metrics().registry().gather();
    let measurements = measured.map(|(measurements, queues)| {
        families.extend(waiting::families(member, &measurements, queues));
        measurements
    });
    families.extend(member::families(member, measurements));
    let text = encoded(families);
    scrape.answered();
    text
}

/// These with what the process has and what there is not, in Prometheus' text format.
pub fn encoded(mut families: Vec<MetricFamily>) -> String {
    families.extend(go::families());
    families.extend(unused::families());
    families.sort_by(|one, next| one.name().cmp(next.name()));
    TextEncoder::new().encode_to_string(&families).expect("names and labels are well formed")
}
