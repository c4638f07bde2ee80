//! Parses `NAME=HOST[:PORT]`.

use detcd_member::peer::WITNESS_NAME;
use detcd_member::url::{Place, Url};
use std::net::{IpAddr, Ipv6Addr};

const CLIENT_PORT: u16 = 2379;

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) host: String,
    /// The peer port is the next one.
    pub(crate) client_port: u16,
    pub(crate) is_witness: bool,
}

/// A name becomes a directory and a common name.
pub(crate) fn check_name(name: &str) -> Result<&str, String> {
    let is_valid = name.len() <= 64
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|character| character.is_ascii_alphanumeric() || "-_.@:".contains(character));
    let invalid = || {
        format!(
            "invalid name {name:?}: use up to 64 letters, digits and -_.@: that start with a letter or digit"
        )
    };
    is_valid.then_some(name).ok_or_else(invalid)
}

/// Returns the canonical form.
pub(crate) fn check_host(host: &str) -> Result<String, String> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.chars().all(|character| character.is_ascii_alphanumeric() || "-_".contains(character))
    };
    // A name that ends in a number is a mistyped address.
    let is_name = host.len() <= 253
        && host.split('.').all(is_label)
        && host.rsplit('.').next().is_some_and(|last| !last.bytes().all(|byte| byte.is_ascii_digit()));
    match host.parse::<IpAddr>() {
        Ok(address) if !address.is_unspecified() => Ok(address.to_string()),
        Err(_) if is_name => Ok(host.to_ascii_lowercase()),
        _ => Err(format!(
            "invalid host {host:?}: use the IP address or DNS name at which others reach the member"
        )),
    }
}

impl Member {
    pub(crate) fn parse(text: &str) -> Result<Member, String> {
        let invalid = || {
            format!(
                "invalid member {text:?}: expected NAME=HOST or NAME=HOST:CLIENT_PORT, such as m1=10.0.1.1"
            )
        };
        let (name, address) = text.split_once('=').ok_or_else(invalid)?;
        let address = if address.parse::<Ipv6Addr>().is_ok() { &format!("[{address}]") } else { address };
        let url = Url::parse(&format!("https://{address}"))
            .or_else(|_| Url::parse(&format!("https://{address}:{CLIENT_PORT}")));
        let Ok(Url { place: Place::Tcp { host, port: client_port @ 1..=65_534 }, .. }) = url else {
            return Err(invalid());
        };
        Ok(Member {
            name: check_name(name)?.to_owned(),
            host: check_host(&host)?,
            client_port,
            is_witness: false,
        })
    }

    pub(crate) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
    }

    pub(crate) fn has_host_of(&self, other: &Member) -> bool {
        let mut hosts = [self.host.as_str(), &other.host];
        hosts.sort_unstable();
        hosts[0] == hosts[1] || matches!(hosts, ["127.0.0.1" | "::1", "localhost"])
    }

    /// The names in its certificates. Connections between members on one machine come from the loopback address.
    pub(crate) fn hosts(&self, extra: &[String]) -> Vec<String> {
        let mut hosts = vec![self.host.clone()];
        let mark = self.is_witness.then_some(WITNESS_NAME);
        for host in extra.iter().map(String::as_str).chain(["localhost", "127.0.0.1", "::1"]).chain(mark) {
            if !hosts.iter().any(|listed| listed == host) {
                hosts.push(host.to_owned());
            }
        }
        hosts
    }

    /// The client URL and the peer URL.
    pub(crate) fn advertised_urls(&self) -> [String; 2] {
        self.urls_at(&self.host)
    }

    /// A listen URL cannot have a DNS name.
    pub(crate) fn listen_urls(&self) -> [String; 2] {
        self.urls_at(if self.host == "localhost" || self.host.parse::<IpAddr>().is_ok() {
            &self.host
        } else {
            "0.0.0.0"
        })
    }

    fn urls_at(&self, host: &str) -> [String; 2] {
        let host = if host.contains(':') { &format!("[{host}]") } else { host };
        [self.client_port, self.client_port + 1].map(|port| format!("https://{host}:{port}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_and_validated() {
        for (text, client_url, peer_listen_url) in [
            ("m=10.0.0.1", "https://10.0.0.1:2379", "https://10.0.0.1:2380"),
            ("m=DB.example:4000", "https://db.example:4000", "https://0.0.0.0:4001"),
            ("m=fd00::1", "https://[fd00::1]:2379", "https://[fd00::1]:2380"),
            ("m=[::1]:7", "https://[::1]:7", "https://[::1]:8"),
        ] {
            let member = Member::parse(text).unwrap();
            assert_eq!(
                [&member.advertised_urls()[0], &member.listen_urls()[1]],
                [client_url, peer_listen_url]
            );
        }
        for text in
            "m m= =a ../m=a .m=a m=0.0.0.0 m=10.0.1 m=10.0.0.256 m=a..b m=a:0 m=a:65535 m=a:b m=https://a:1"
                .split(' ')
        {
            assert!(Member::parse(text).is_err(), "{text}");
        }
    }
}
