//! A member's Prometheus metrics, under etcd's names where etcd measures the same thing.
//!
//! Metrics are grouped by component: disk, peer transport, client requests and watches, and internal tasks.
//! Every metric in a group exists from startup, at zero. The member's behaviour never depends on a metric.
//! The engine's counters are not here; they are read on demand (`MemberHandle::measurements`).
//!
//! docs/metrics.md lists all metrics, including those that exist only in detcd or only in etcd.

mod disk;
mod peers;
mod requests;
mod storage;
mod tasks;
mod views;

pub use disk::{DiskMetrics, FileKind};
pub(crate) use peers::IncomingSnapshot;
pub use peers::PeerMetrics;
pub use requests::{Kind, RequestMetrics};
pub(crate) use storage::StorageMetrics;
pub use tasks::TaskMetrics;
pub use views::{HeldView, HeldViews};

use prometheus::core::Collector;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
};
use prometheus::{Registry, exponential_buckets};
use std::sync::Arc;

/// All metrics of one member. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Metrics {
    registry: Registry,
    /// Disk metrics.
    pub disk: Arc<DiskMetrics>,
    /// Peer transport metrics.
    pub peers: Arc<PeerMetrics>,
    /// Client request and watch metrics.
    pub requests: Arc<RequestMetrics>,
    /// Metrics of the member's internal tasks.
    pub tasks: Arc<TaskMetrics>,
    /// The state views held by long-running work.
    pub views: HeldViews,
    pub(crate) storage: Arc<StorageMetrics>,
    pub(crate) cutover_phase: IntGauge,
}

impl Metrics {
    /// Creates all metrics, at zero.
    pub fn new() -> Metrics {
        let registry = Registry::new();
        let names = Names(&registry);
        let (disk, peers) = (Arc::new(DiskMetrics::new(names)), Arc::new(PeerMetrics::new(names)));
        let (requests, tasks) = (Arc::new(RequestMetrics::new(names)), Arc::new(TaskMetrics::new(names)));
        let storage = Arc::new(StorageMetrics::new(names));
        let cutover_phase = names.gauge(
            "detcd_cutover_phase",
            "0 if clients may write, 1 on a shadow, 2 while a switch back has closed the cluster.",
        );
        Metrics {
            registry,
            storage,
            cutover_phase,
            disk,
            peers,
            requests,
            tasks,
            views: HeldViews::default(),
        }
    }

    /// The registry from which all metrics are gathered. The server registers its own metrics here too.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics::new()
    }
}

/// Exponential histogram buckets, each bound twice the previous one.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bounds {
    /// The upper bound of the first bucket.
    pub start: f64,
    /// The number of buckets, excluding `+Inf`.
    pub count: usize,
}

impl Bounds {
    /// Creates `count` bounds that double from `start`.
    pub const fn doubling(start: f64, count: usize) -> Bounds {
        Bounds { start, count }
    }
}

/// Buckets from 1 ms to 8 s, which etcd uses for disk and request latencies.
pub const MILLISECONDS: Bounds = Bounds::doubling(0.001, 14);

/// Creates and registers metrics under their full names. Each name may be registered only once.
#[derive(Clone, Copy, Debug)]
pub struct Names<'a>(pub &'a Registry);

impl Names<'_> {
    fn register<C: Collector + Clone + 'static>(self, made: prometheus::Result<C>) -> C {
        let metric = made.expect("metric names and labels are valid constants");
        self.0.register(Box::new(metric.clone())).expect("no name is registered twice");
        metric
    }

    /// Registers a counter.
    pub fn counter(self, name: &str, help: &str) -> IntCounter {
        self.register(IntCounter::new(name, help))
    }

    /// Registers a counter with labels.
    pub fn counters(self, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        self.register(IntCounterVec::new(Opts::new(name, help), labels))
    }

    /// Registers a gauge.
    pub fn gauge(self, name: &str, help: &str) -> IntGauge {
        self.register(IntGauge::new(name, help))
    }

    /// Registers a gauge with labels.
    pub fn gauges(self, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
        self.register(IntGaugeVec::new(Opts::new(name, help), labels))
    }

    /// Registers a histogram.
    pub fn histogram(self, name: &str, help: &str, bounds: Bounds) -> Histogram {
        self.register(Histogram::with_opts(options(name, help, bounds)))
    }

    /// Registers a histogram with labels.
    pub fn histograms(self, name: &str, help: &str, labels: &[&str], bounds: Bounds) -> HistogramVec {
        self.register(HistogramVec::new(options(name, help, bounds), labels))
    }
}

fn options(name: &str, help: &str, bounds: Bounds) -> HistogramOpts {
    let Bounds { start, count } = bounds;
    let buckets = exponential_buckets(start, 2.0, count).expect("the bucket bounds increase");
    HistogramOpts::new(name, help).buckets(buckets)
}
