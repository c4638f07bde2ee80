//! Prevents the witness from using its certificate to impersonate a data member. Incarnation checks cannot
//! prevent that, because the witness learns all incarnations.
//!
//! A certificate belongs to a witness if it contains [`WITNESS_NAME`], regardless of the membership, or if it
//! contains the current witness's name or peer host and no data member's. All other certificates are
//! unrestricted, because members may share one.

use crate::url::Url;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use std::collections::BTreeSet;
use std::net::IpAddr;
use tonic::{Request, Status};

/// The metadata key for the name in a connection's verified certificate. The frontend sets it, and discards a
/// caller's own value.
pub const CERTIFICATE_NAME: &str = "x-detcd-certificate-name";
/// The SAN that marks a witness's certificate. RFC 2606 reserves the domain, so no host has this name.
pub const WITNESS_NAME: &str = "witness.detcd.invalid";
/// Most certificates have these names, so they do not identify a member.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The common name and the SANs of a caller's verified certificate. Empty without mutual TLS.
#[derive(Debug)]
pub(super) struct Certificate(Vec<String>);

impl Certificate {
    pub(super) fn of<T>(request: &Request<T>) -> Certificate {
        let names = request
            .metadata()
            .get(CERTIFICATE_NAME)
            .map(|names| String::from_utf8_lossy(names.as_encoded_bytes()));
        Certificate(names.iter().flat_map(|names| names.split(',')).map(canonical).collect())
    }

    fn has_any(&self, names: &BTreeSet<String>) -> bool {
        let covers = |own: &str, name: &str| match own.strip_prefix("*.") {
            Some(domain) => name.split_once('.').is_some_and(|(_, parent)| parent == domain),
            None => own == name,
        };
        self.0.iter().any(|own| names.iter().any(|name| covers(own, name)))
    }
}

/// The member names and peer hosts that are unique to the witness or to the data members.
#[derive(Clone, Debug, Default)]
pub struct Identities {
    witness: BTreeSet<String>,
    data: BTreeSet<String>,
}

impl Identities {
    pub(crate) fn of(members: &[Member]) -> Identities {
        let [witness, data] = [true, false].map(|is_witness| {
            let members = members.iter().filter(|member| member.id.is_witness() == is_witness);
            let names = members.flat_map(|member| {
                member.peer_urls.iter().filter_map(|url| host(url)).chain([canonical(&member.name)])
            });
            BTreeSet::from_iter(names.filter(|name| !name.is_empty() && !LOOPBACK.contains(&&**name)))
        });
        Identities { witness: &witness - &data, data: &data - &witness }
    }

    /// Checks that the certificate may be used with the claimed member ID.
    pub(super) fn check(&self, certificate: &Certificate, claimed: MemberId) -> Result<(), Status> {
        let is_marked = certificate.0.iter().any(|name| name == WITNESS_NAME);
        if !claimed.is_witness()
            && (is_marked || certificate.has_any(&self.witness) && !certificate.has_any(&self.data))
        {
            return Err(Status::permission_denied(format!(
                "the witness's certificate cannot act as data member {claimed}; use one with that member's name or peer host, \
                 and without {WITNESS_NAME}"
            )));
        }
        Ok(())
    }
}

fn host(url: &str) -> Option<String> {
    Url::parse(url).ok()?.host().map(canonical)
}

fn canonical(name: &str) -> String {
    name.parse()
        .map_or_else(|_| name.trim_end_matches('.').to_lowercase(), |address: IpAddr| address.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_witness_specific_certificate_is_restricted() {
        let ids = [MemberId(1), MemberId(2).to_witness()];
        for (hosts, names, is_restricted) in [
            (["10.0.0.1", "10.0.0.3"], "peer,10.0.0.3,localhost", true),
            (["10.0.0.1", "10.0.0.3"], "witness", true),
            (["10.0.0.1", "10.0.0.3"], "witness,10.0.0.1,10.0.0.3", false),
            (["10.0.0.1", "10.0.0.3"], "peer", false),
            (["10.0.0.1", "10.0.0.1"], "witness,10.0.0.1", true),
            (["10.0.0.1", "10.0.0.1"], "peer,10.0.0.1", false),
            (["127.0.0.1", "127.0.0.3"], "127.0.0.3,127.0.0.1", true),
            (["[fd00::1]", "[fd00:0::3]"], "fd00::3", true),
            (["m.a.example", "W.b.example."], "*.b.example", true),
            (["m.a.example", "w.a.example"], "*.a.example", false),
            (["10.0.0.1", "10.0.0.1"], "data,10.0.0.1,Witness.detcd.invalid.", true),
        ] {
            let members = [0, 1].map(|place| Member {
                name: ["data", "witness"][place].into(),
                ..Member::new(ids[place], vec![format!("https://{}:2380", hosts[place])], false)
            });
            let mut request = Request::new(());
            request.metadata_mut().insert(CERTIFICATE_NAME, names.parse().unwrap());
            let denied =
                ids.map(|id| Identities::of(&members).check(&Certificate::of(&request), id).is_err());
            assert_eq!(denied, [is_restricted, false], "{names} with {hosts:?}");
        }
    }
}
