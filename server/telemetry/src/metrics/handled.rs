//! `grpc_server_handled_total`, which has a series for each method and status code.
//!
//! An `IntCounterVec` stores the name and labels with every series, which here would take about a megabyte of an
//! idle member's memory. This collector stores only the counts.

use super::family::{family, number, with_labels};
use prometheus::Registry;
use prometheus::core::{Collector, Desc};
use prometheus::proto::{MetricFamily, MetricType};
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// grpc-go's names of the status codes, by number.
pub(super) const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// Sorted, as in the output of the other collectors.
const LABELS: [&str; 4] = ["grpc_code", "grpc_method", "grpc_service", "grpc_type"];

/// The completed calls of one method, indexed by status code.
pub(super) type Counts = Arc<[AtomicU64; CODES.len()]>;

/// Keyed by type, service and method.
type Methods = BTreeMap<[String; 3], Counts>;

#[derive(Clone, Debug)]
pub(super) struct Handled {
    description: Desc,
    methods: Arc<Mutex<Methods>>,
}

impl Handled {
    pub(super) fn register(registry: &Registry) -> Handled {
        let (name, help) = ("grpc_server_handled_total", "gRPC calls completed, by status code.");
        let description =
            Desc::new(name.into(), help.into(), LABELS.map(String::from).into(), HashMap::new());
        let handled =
            Handled { description: description.expect("the names are valid"), methods: Arc::default() };
        registry.register(Box::new(handled.clone())).expect("the name is registered once");
        handled
    }

    /// Returns the counts for a type, service and method, which start at zero.
    pub(super) fn counts(&self, labels: [&str; 3]) -> Counts {
        Arc::clone(self.methods().entry(labels.map(String::from)).or_default())
    }

    fn methods(&self) -> MutexGuard<'_, Methods> {
        self.methods.lock().expect("nothing panics while it is held")
    }
}

impl Collector for Handled {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.description]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut metrics = Vec::new();
        for ([kind, service, method], counts) in self.methods().iter() {
            for (code, count) in CODES.into_iter().zip(counts.iter()) {
                let labels = Vec::from_iter(LABELS.into_iter().zip([code, method, service, kind]));
                let value = count.load(Ordering::Relaxed) as f64;
                metrics.push(with_labels(number(MetricType::COUNTER, value), &labels));
            }
        }
        vec![family(&self.description.fq_name, MetricType::COUNTER, &self.description.help, metrics)]
    }
}
