//! Checks that detcd takes over every address at which etcd serves clients, and no other.

use super::members::{Member, Members, hold, next_result};
use crate::migrate::gate;
use crate::remote::cluster::Endpoints;
use crate::remote::error::Error;
use detcd_embed::running_etcd::missed_addresses;
use detcd_member::pb::detcdpb::GateRequest;
use detcd_member::url::Url;
use serde_json::Value;

/// A free address later proves that a member of etcd has stopped, but only if that member has the address now.
pub(super) async fn check_pairs(source: &Endpoints, etcd: &Members, detcd: &Members) -> Result<(), Error> {
    let mut unpaired: Vec<&Member> = detcd.all.iter().collect();
    for old in &etcd.all {
        let advertised = &old.listed.client_ur_ls;
        let advertises = |new: &&Member| advertised.iter().all(|url| new.listed.client_ur_ls.contains(url));
        let Some(at) = unpaired.iter().position(advertises) else {
            return Err(Error::Fatal(format!(
                "no member of the target advertises {}, as {} of the source does; run one on that host, with the same \
                 --advertise-client-urls",
                advertised.join(","),
                old.listed.name
            )));
        };
        let new = unpaired.swap_remove(at);
        if let Some(difference) = difference(source, etcd, [old, new]).await? {
            return Err(Error::Fatal(format!(
                "the --take-over-client-urls of {} are not those of {} of the source: {difference}; give it that member's \
                 --listen-client-urls",
                new.listed.name, old.listed.name
            )));
        }
    }
    match unpaired.first() {
        Some(extra) => Err(Error::Fatal(format!(
            "member {} of the target has no member of the source beside it; add it after the cutover",
            extra.listed.name
        ))),
        None => Ok(()),
    }
}

/// etcd reports only its command line, so its neighbour looks for the rest.
async fn difference(
    source: &Endpoints,
    etcd: &Members,
    [old, new]: [&Member; 2],
) -> Result<Option<String>, Error> {
    let request = GateRequest { lists_listeners: true, ..GateRequest::default() };
    let report = gate::request(&new.cluster, request).await?.ok_or_else(gate::superseded)?;
    if !report.member.takes_password_hashes {
        eprintln!(
            "warning: {} runs detcd 0.1.1, which cannot look for other addresses of etcd; upgrade it",
            new.listed.name
        );
    }
    let taken = parse(&report.member.take_over_urls);
    // Several members may share a host and a port.
    let others = etcd.all.iter().filter(|other| other.listed.id != old.listed.id);
    let of_others = Vec::from_iter(others.flat_map(|other| parse(&other.listed.client_ur_ls)));
    let seen = report.member.other_listeners.iter().cloned();
    let mut missed =
        Vec::from_iter(seen.filter(|address| !of_others.iter().any(|url| url.address() == *address)));
    let configured = command_line(source, &old.cluster.url).await;
    missed.extend(missed_addresses(&configured, &taken));
    if let Some(address) = missed.first() {
        return Ok(Some(format!("it also listens at {address}, where its clients would be cut off")));
    }
    let listed = etcd.all.iter().flat_map(|member| [&member.listed.peer_ur_ls, &member.listed.client_ur_ls]);
    let known_ports =
        Vec::from_iter(parse(listed.flatten()).iter().map(|url| port_of(&url.address()).to_owned()));
    let mut possible = report.member.possible_listeners.clone();
    possible.retain(|address| !known_ports.iter().any(|port| port == port_of(address)));
    if !possible.is_empty() && !configured.flags.contains_key("listen-client-urls") {
        eprintln!(
            "warning: beside {}, etcd or its user also listens at {}; any clients of etcd there will be cut off, unless you add the \
             address to --take-over-client-urls",
            new.listed.name,
            possible.join(", ")
        );
    }
    let error = next_result(&mut hold(&new.cluster, report.gate.attempt).await?, &new.cluster).await?;
    Ok(match error {
        error if error.contains("in use") => None,
        error if error.is_empty() => Some("nothing listens there".to_owned()),
        error => Some(error),
    })
}

/// Empty if the member does not report it, or if a configuration file overrides it.
pub(super) async fn command_line(endpoints: &Endpoints, member: &Url) -> detcd_flags::etcd::Configuration {
    let body = endpoints.get(member, "/debug/vars").await.unwrap_or_default();
    let variables = serde_json::from_slice::<Value>(&body).unwrap_or_default();
    let words = variables["cmdline"].as_array().into_iter().flatten().skip(1).filter_map(Value::as_str);
    let no_file = |_: &str| Err(std::io::ErrorKind::NotFound.into());
    detcd_flags::etcd::read(words.map(str::to_owned), [], no_file).unwrap_or_default()
}

fn port_of(address: &str) -> &str {
    address.rsplit(':').next().unwrap_or_default()
}

fn parse(texts: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<Url> {
    texts.into_iter().filter_map(|text| Url::parse(text.as_ref().trim()).ok()).collect()
}
