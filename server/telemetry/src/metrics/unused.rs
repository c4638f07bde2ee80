//! etcd metrics that do not apply to detcd. They are exported as 0, with the reason in their help text, so that
//! dashboards and alerts written for etcd find every name.

use super::family::{family, number, with_labels};
use detcd_member::metrics::{Bounds, MILLISECONDS};
use prometheus::proto::{Bucket, Metric, MetricFamily, MetricType, Quantile};

/// What a metric is, in etcd's bounds.
#[derive(Clone, Copy, Debug)]
enum Shape {
    Counter,
    /// With a label `action`, and this value of it.
    CounterOf(&'static str),
    Gauge,
    Histogram(Bounds),
    Summary,
}

use Shape::{Counter, CounterOf, Gauge, Histogram, Summary};

/// Of Go's one summary.
const QUANTILES: [f64; 5] = [0.0, 0.25, 0.5, 0.75, 1.0];

/// Names, and what each is.
type Named = &'static [(&'static str, Shape)];

/// What there is not, and the names that would tell of it.
const UNUSED: &[(&str, Named)] = &[
    (
        "detcd has no on-disk B-tree",
        &[
            ("etcd_debugging_disk_backend_commit_rebalance_duration_seconds", Histogram(MILLISECONDS)),
            ("etcd_debugging_disk_backend_commit_spill_duration_seconds", Histogram(MILLISECONDS)),
            ("etcd_debugging_disk_backend_commit_write_duration_seconds", Histogram(MILLISECONDS)),
        ],
    ),
    (
        "detcd never defragments",
        &[
            ("etcd_disk_backend_defrag_duration_seconds", Histogram(Bounds::doubling(0.1, 13))),
            ("etcd_disk_defrag_inflight", Gauge),
        ],
    ),
    (
        "Compaction runs incrementally between requests, without a pause",
        &[
            (
                "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
                Histogram(Bounds::doubling(1.0, 13)),
            ),
            (
                "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
                Histogram(Bounds::doubling(0.5, 14)),
            ),
        ],
    ),
    (
        "Watch streams have no separate send loop",
        &[
            (
                "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
                Histogram(MILLISECONDS),
            ),
            ("etcd_debugging_server_watch_send_loop_progress_duration_seconds", Histogram(MILLISECONDS)),
            (
                "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
                Histogram(MILLISECONDS),
            ),
            ("etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds", Histogram(MILLISECONDS)),
        ],
    ),
    (
        "Snapshots are encoded in chunks while they are written",
        &[("etcd_debugging_snap_save_marshalling_duration_seconds", Histogram(MILLISECONDS))],
    ),
    ("Reads hold no database transaction open", &[("etcd_mvcc_db_open_read_transactions", Gauge)]),
    (
        "detcd has no v2 store",
        &[
            ("etcd_debugging_store_expires_total", Counter),
            ("etcd_debugging_store_reads_total", CounterOf("get")),
            ("etcd_debugging_store_watch_requests_total", Counter),
            ("etcd_debugging_store_watchers", Gauge),
            ("etcd_debugging_store_writes_total", CounterOf("set")),
        ],
    ),
    (
        "The proxy does not cache responses or coalesce watches",
        &[
            ("etcd_grpc_proxy_cache_hits_total", Gauge),
            ("etcd_grpc_proxy_cache_keys_total", Gauge),
            ("etcd_grpc_proxy_cache_misses_total", Gauge),
            ("etcd_grpc_proxy_events_coalescing_total", Counter),
            ("etcd_grpc_proxy_watchers_coalescing_total", Gauge),
        ],
    ),
    (
        "detcd has no garbage collector",
        &[
            ("go_gc_duration_seconds", Summary),
            ("go_gc_gogc_percent", Gauge),
            ("go_memstats_gc_sys_bytes", Gauge),
            ("go_memstats_last_gc_time_seconds", Gauge),
            ("go_memstats_next_gc_bytes", Gauge),
        ],
    ),
    (
        "Allocations are not counted",
        &[
            ("go_memstats_alloc_bytes_total", Counter),
            ("go_memstats_frees_total", Counter),
            ("go_memstats_heap_objects", Gauge),
            ("go_memstats_mallocs_total", Counter),
        ],
    ),
    (
        "This Go memory class does not apply (see go_memstats_heap_inuse_bytes)",
        &[
            ("go_memstats_buck_hash_sys_bytes", Gauge),
            ("go_memstats_heap_idle_bytes", Gauge),
            ("go_memstats_heap_released_bytes", Gauge),
            ("go_memstats_mcache_inuse_bytes", Gauge),
            ("go_memstats_mcache_sys_bytes", Gauge),
            ("go_memstats_mspan_inuse_bytes", Gauge),
            ("go_memstats_mspan_sys_bytes", Gauge),
            ("go_memstats_other_sys_bytes", Gauge),
            ("go_memstats_stack_inuse_bytes", Gauge),
            ("go_memstats_stack_sys_bytes", Gauge),
        ],
    ),
];

/// All of them.
pub(super) fn families() -> impl Iterator<Item = MetricFamily> {
    UNUSED.iter().flat_map(|(reason, metrics)| {
        let help = format!("{reason}: always 0.");
        metrics.iter().map(move |(name, shape)| {
            let (kind, zero) = zero(*shape);
            family(name, kind, &help, vec![zero])
        })
    })
}

fn zero(shape: Shape) -> (MetricType, Metric) {
    let mut metric = Metric::default();
    match shape {
        Counter => (MetricType::COUNTER, number(MetricType::COUNTER, 0.0)),
        CounterOf(action) => {
            let counter = number(MetricType::COUNTER, 0.0);
            (MetricType::COUNTER, with_labels(counter, &[("action", action)]))
        }
        Gauge => (MetricType::GAUGE, number(MetricType::GAUGE, 0.0)),
        Histogram(Bounds { start, count }) => {
            let bucket = |place: usize| {
                let mut bucket = Bucket::default();
                bucket.set_upper_bound(start * (1_u64 << place) as f64);
                bucket
            };
            let mut histogram = prometheus::proto::Histogram::default();
            histogram.set_bucket((0..count).map(bucket).collect());
            metric.set_histogram(histogram);
            (MetricType::HISTOGRAM, metric)
        }
        Summary => {
            let quantile = |part: f64| {
                let mut quantile = Quantile::default();
                quantile.set_quantile(part);
                quantile
            };
            let mut summary = prometheus::proto::Summary::default();
            summary.set_quantile(QUANTILES.map(quantile).into());
            metric.set_summary(summary);
            (MetricType::SUMMARY, metric)
        }
    }
}
