//! The flags and the certificates in a member's reports to `detcd doctor`.

use detcd_member::clock::unix_secs;
use detcd_member::doctor::Describe;
use detcd_member::pb::detcdpb::{CertificateExpiry, Configuration};
use detcd_net::tls::Tls;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Description {
    pub(crate) flags: Configuration,
    pub(crate) sides: [Arc<Tls>; 2],
}

impl Describe for Description {
    fn configuration(&self) -> Configuration {
        let certificates =
            self.sides.iter().flat_map(|side| side.expiries()).map(|expiry| CertificateExpiry {
                file: expiry.file.display().to_string(),
                subject: expiry.subject,
                remaining_secs: expiry.not_after_secs - unix_secs().cast_signed(),
                is_required: expiry.is_required,
            });
        Configuration { certificates: certificates.collect(), ..self.flags.clone() }
    }
}
