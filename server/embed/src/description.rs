//! The flags and the certificates in a member's reports to `detcd doctor`.

use crate::running_etcd;
use detcd_member::observation::doctor::{Describe, OtherListeners};
use detcd_member::pb::detcdpb::{CertificateExpiry, Configuration, Finding};
use detcd_member::url::{Place, Url};
use detcd_net::sockets;
use detcd_net::tls::Tls;
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Description {
    pub(crate) flags: Configuration,
    pub(crate) sides: [Arc<Tls>; 2],
    pub(crate) take_over_urls: Vec<Url>,
}

impl Describe for Description {
    fn configuration(&self) -> Configuration {
        let certificates = self.sides.iter().flat_map(|side| side.expiries()).map(CertificateExpiry::from);
        let mut configuration = Configuration { certificates: certificates.collect(), ..self.flags.clone() };
        for error in self.sides.iter().flat_map(|side| side.reload_errors()) {
            let cause =
                format!("it cannot load its changed TLS files, and would not start with them: {error}");
            configuration.findings.push(Finding::critical(
                "tls_files",
                &cause,
                "put this member's own files in place, readable by it",
            ));
        }
        configuration
    }

    fn other_listeners(&self) -> OtherListeners {
        let taken = &self.take_over_urls;
        let has_port_of = |urls: &[Url], address: &SocketAddr| {
            urls.iter().any(|url| matches!(url.place, Place::Tcp { port, .. } if port == address.port()))
        };
        // Its file may have changed since etcd started, so the sockets count too.
        let etcd = running_etcd::configuration(taken).unwrap_or_default();
        let for_others = running_etcd::urls(&etcd, &["listen-peer-urls", "listen-metrics-urls"]);
        let (on_taken_ports, mut others): (_, Vec<_>) =
            sockets::beside(taken).into_iter().partition(|address| has_port_of(taken, address));
        others.retain(|address| !has_port_of(&for_others, address));
        let [mut certain, possible]: [Vec<String>; 2] =
            [on_taken_ports, others].map(|all| all.iter().map(ToString::to_string).collect());
        certain.extend(running_etcd::missed_addresses(&etcd, taken));
        OtherListeners { certain, possible }
    }
}
