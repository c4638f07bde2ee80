//! Parses the distributed tracing flags: collector address, names and sampling rate.

use super::reading::Reading;
use detcd_member::url::Url;

/// The flags about distributed tracing, where that is enabled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceSettings {
    /// The collector's, without TLS as with etcd.
    pub address: Url,
    /// What the cluster is called.
    pub service: String,
    /// What the member is called, if it is told.
    pub instance: Option<String>,
    /// Of calls that no client traces, so many in a million are sampled.
    pub per_million: u32,
}

const MILLION: i128 = 1_000_000;

/// Reads the flags; what is wrong is in `reading`. `None` where calls are not traced.
pub(super) fn read(reading: &mut Reading<'_>) -> Option<TraceSettings> {
    let values = reading.values;
    if !values.boolean("enable-distributed-tracing") {
        return None;
    }
    let rate = values.number("distributed-tracing-sampling-rate");
    let wrong = match rate {
        ..0 => Some("tracing sampling rate must be positive".to_owned()),
        0..=MILLION => None,
        _ => Some(format!("tracing sampling rate must be less than {MILLION}")),
    };
    if let Some(wrong) = wrong {
        reading.contradiction(format!("distributed tracing configurition is not valid: ({wrong})"));
    }
    let address = Url::parse(&format!("http://{}", values.text("distributed-tracing-address")));
    if address.is_err() {
        reading.misread("distributed-tracing-address", "the collector's host:port");
    }
    Some(TraceSettings {
        address: address.ok()?,
        service: values.text("distributed-tracing-service-name").to_owned(),
        instance: Some(values.text("distributed-tracing-instance-id").to_owned()).filter(|id| !id.is_empty()),
        per_million: u32::try_from(rate).unwrap_or_default(),
    })
}
