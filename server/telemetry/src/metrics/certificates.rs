//! The expiry of the certificates in use. It is read at each scrape, so a replaced certificate leaves no stale series.

use detcd_net::tls::Tls;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts, Registry};
use std::sync::Arc;

struct Certificates {
    sides: [Arc<Tls>; 2],
    description: IntGaugeVec,
}

fn gauges() -> IntGaugeVec {
    let help = "Expiry of each loaded TLS certificate, in seconds since the Unix epoch.";
    let options = Opts::new("detcd_tls_certificate_expiry_timestamp_seconds", help);
    IntGaugeVec::new(options, &["file", "subject", "serial"]).expect("the names are valid")
}

impl Collector for Certificates {
    fn desc(&self) -> Vec<&Desc> {
        self.description.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let gauges = gauges();
        for expiry in self.sides.iter().flat_map(|side| side.expiries()) {
            let labels = [expiry.file.display().to_string(), expiry.subject, expiry.serial];
            gauges.with_label_values(&labels).set(expiry.not_after_secs);
        }
        gauges.collect()
    }
}

pub fn register_certificates(registry: &Registry, sides: [Arc<Tls>; 2]) {
    registry
        .register(Box::new(Certificates { sides, description: gauges() }))
        .expect("the name is registered once");
}
