//! Counts scrapes as Go's promhttp does: a scrape appears as in flight in its own response and as completed in the
//! next.

use detcd_member::metrics::Names;
use prometheus::{IntCounter, IntGauge, Registry};

/// Of `/metrics`.
#[derive(Debug)]
pub(super) struct ScrapeMetrics {
    in_flight: IntGauge,
    answered: IntCounter,
}

/// A scrape, until this is dropped: whoever asked may leave before there is an answer.
#[derive(Debug)]
pub(super) struct Scrape<'a>(&'a ScrapeMetrics);

impl ScrapeMetrics {
    pub(super) fn new(registry: &Registry) -> ScrapeMetrics {
        let names = Names(registry);
        let by_status = names.counters(
            "promhttp_metric_handler_requests_total",
            "Scrapes by HTTP status, which is always 200.",
            &["code"],
        );
        let [answered, _, _] = ["200", "500", "503"].map(|status| by_status.with_label_values(&[status]));
        let in_flight = names.gauge("promhttp_metric_handler_requests_in_flight", "Scrapes in progress.");
        ScrapeMetrics { in_flight, answered }
    }

    /// Somebody asks.
    pub(super) fn begin(&self) -> Scrape<'_> {
        self.in_flight.inc();
        Scrape(self)
    }
}

impl Scrape<'_> {
    /// The page is written.
    pub(super) fn answered(self) {
        self.0.answered.inc();
    }
}

impl Drop for Scrape<'_> {
    fn drop(&mut self) {
        self.0.in_flight.dec();
    }
}
