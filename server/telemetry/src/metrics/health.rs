//! Counts health checks and their results.

use detcd_member::clock::{Clock, RealClock};
use detcd_member::line_limit::LineLimit;
use detcd_member::metrics::Names;
use prometheus::{IntCounter, IntCounterVec, IntGaugeVec, Registry};

/// Of `/health`, and of the checks of `/livez` and `/readyz`.
#[derive(Debug)]
pub struct HealthMetrics {
    healthy: IntCounter,
    unhealthy: IntCounter,
    result: IntGaugeVec,
    checks: IntCounterVec,
    clock: RealClock,
    failures: LineLimit,
}

impl HealthMetrics {
    pub(super) fn new(registry: &Registry) -> HealthMetrics {
        let names = Names(registry);
        HealthMetrics {
            healthy: names.counter("etcd_server_health_success", "Successful /health checks."),
            unhealthy: names.counter("etcd_server_health_failures", "Failed /health checks."),
            result: names.gauges(
                "etcd_server_healthcheck",
                "Whether each /livez or /readyz check passed on its last run.",
                &["type", "name"],
            ),
            checks: names.counters(
                "etcd_server_healthchecks_total",
                "/livez and /readyz checks, by result.",
                &["type", "name", "status"],
            ),
            clock: RealClock::start(),
            failures: LineLimit::new(),
        }
    }

    /// `/health` was asked.
    pub fn told(&self, is_healthy: bool) {
        if is_healthy { &self.healthy } else { &self.unhealthy }.inc();
    }

    /// Whether a line may be written about a probe that failed, and how many were left out since the last: whoever reaches
    /// the port can ask as often as they like.
    pub fn line_due(&self) -> Option<u64> {
        self.failures.due(self.clock.now())
    }

    /// A check was made for a probe.
    pub fn checked(&self, probe: &str, check: &str, has_passed: bool) {
        self.result.with_label_values(&[probe, check]).set(i64::from(has_passed));
        let status = if has_passed { "success" } else { "error" };
        self.checks.with_label_values(&[probe, check, status]).inc();
    }
}
