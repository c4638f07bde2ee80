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
        let has_taken_port = |address: &SocketAddr| {
            taken.iter().any(|url| matches!(url.place, Place::Tcp { port, .. } if port == address.port()))
        };
        let (on_taken_ports, others) = sockets::beside(taken).into_iter().partition(has_taken_port);
        let [mut certain, mut possible]: [Vec<String>; 2] =
            [on_taken_ports, others].map(|all: Vec<_>| all.iter().map(ToString::to_string).collect());
        if let Ok(etcd) = running_etcd::configuration(taken) {
            certain.extend(running_etcd::missed_addresses(&etcd, taken));
            possible.clear();
        }
        OtherListeners { certain, possible }
    }
}
