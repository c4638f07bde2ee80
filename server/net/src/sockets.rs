//! The listening TCP sockets of other processes, from Linux's `/proc`. Elsewhere there seem to be none.

use detcd_member::url::{Place, Url};
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

const LISTEN_STATE: &str = "0A";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Listening {
    address: SocketAddr,
    user: u32,
    inode: u64,
}

/// Whether a server that binds `bound` gets every connection that one which binds `url` would get.
pub fn covers(bound: &Url, url: &Url) -> bool {
    let (bound, wanted) = (addresses(bound), addresses(url));
    // A host need not have IPv6, so the first address of `localhost` stands for both.
    wanted.first().is_some_and(|wanted| bound.iter().any(|bound| includes(*bound, *wanted)))
}

/// The user of the process that listens at one of these URLs.
pub fn user_at(urls: &[Url]) -> Option<u32> {
    at(&listening(), urls).map(|socket| socket.user)
}

/// The directory in `/proc` of the process that listens at one of these URLs, if this user may inspect it.
pub fn process_at(urls: &[Url]) -> Option<PathBuf> {
    Some(owner(at(&listening(), urls)?.inode)?.0)
}

/// The addresses that these URLs do not cover, at which their process listens. Without the right to inspect that
/// process, any process of its user counts.
pub fn beside(urls: &[Url]) -> Vec<SocketAddr> {
    let (all, covered) = (listening(), Vec::from_iter(urls.iter().flat_map(addresses)));
    let Some(known) = at(&all, urls) else { return Vec::new() };
    let is_missed = |socket: &Listening| {
        socket.user == known.user && !covered.iter().any(|address| includes(*address, socket.address))
    };
    let mut missed = Vec::from_iter(all.into_iter().filter(is_missed));
    if !missed.is_empty()
        && let Some((_, files)) = owner(known.inode)
    {
        missed.retain(|socket| files.contains(&link_to(socket.inode)));
    }
    missed.into_iter().map(|socket| socket.address).collect()
}

fn at(sockets: &[Listening], urls: &[Url]) -> Option<Listening> {
    let overlaps = |one, other| includes(one, other) || includes(other, one);
    let at_address = |address| sockets.iter().find(|socket| overlaps(address, socket.address)).copied();
    urls.iter().flat_map(addresses).find_map(at_address)
}

/// A wildcard is bound for both IP versions.
fn includes(bound: SocketAddr, other: SocketAddr) -> bool {
    bound.port() == other.port() && (bound.ip().is_unspecified() || bound.ip() == other.ip())
}

fn addresses(url: &Url) -> Vec<SocketAddr> {
    let Place::Tcp { host, port } = &url.place else { return Vec::new() };
    let ips = match host.eq_ignore_ascii_case("localhost") {
        true => vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
        false => Vec::from_iter(host.split('%').next().and_then(|ip| ip.parse::<IpAddr>().ok())),
    };
    ips.into_iter().map(|ip| SocketAddr::new(ip.to_canonical(), *port)).collect()
}

fn listening() -> Vec<Listening> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(parse).collect()
}

/// A line of `/proc/net/tcp`, in which an address consists of 32-bit words in the host's byte order.
fn parse(line: &str) -> Option<Listening> {
    let [_, local, _, LISTEN_STATE, _, _, _, user, _, inode, ..] =
        Vec::from_iter(line.split_whitespace())[..]
    else {
        return None;
    };
    let (ip, port) = local.split_once(':')?;
    let word = |at| Some(u32::from_str_radix(ip.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..ip.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let ip =
        <[u8; 4]>::try_from(&*bytes).map(IpAddr::from).or(<[u8; 16]>::try_from(&*bytes).map(IpAddr::from));
    let address = SocketAddr::new(ip.ok()?.to_canonical(), u16::from_str_radix(port, 16).ok()?);
    Some(Listening { address, user: user.parse().ok()?, inode: inode.parse().ok()? })
}

fn link_to(inode: u64) -> PathBuf {
    format!("socket:[{inode}]").into()
}

/// The directory and the open files of the process that has this socket.
fn owner(inode: u64) -> Option<(PathBuf, Vec<PathBuf>)> {
    let with_files = |process: fs::DirEntry| {
        let descriptors = fs::read_dir(process.path().join("fd")).ok()?.flatten();
        Some((
            process.path(),
            Vec::from_iter(descriptors.filter_map(|descriptor| fs::read_link(descriptor.path()).ok())),
        ))
    };
    fs::read_dir("/proc")
        .ok()?
        .flatten()
        .filter_map(with_files)
        .find(|(_, files)| files.contains(&link_to(inode)))
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use std::net::TcpListener;

    fn url(address: impl std::fmt::Display) -> Url {
        Url::parse(&format!("http://{address}")).unwrap()
    }

    #[test]
    fn extra_listener_is_reported_unless_covered_by_url() {
        let first = TcpListener::bind("127.0.98.1:0").unwrap();
        let port = first.local_addr().unwrap().port();
        let second = TcpListener::bind(("127.0.98.2", port)).unwrap();
        let [one, other] = [&first, &second].map(|listener| listener.local_addr().unwrap());
        assert_eq!(user_at(&[url(one)]), Some(rustix::process::geteuid().as_raw()));
        assert_eq!(user_at(&[url(format!("127.0.98.3:{port}"))]), None);
        // Other tests of this process listen too.
        let found = |urls: &[Url]| [one, other].map(|address| beside(urls).contains(&address));
        assert_eq!(found(&[url(one)]), [false, true]);
        assert_eq!(found(&[url(one), url(other)]), [false; 2]);
        assert_eq!(found(&[url(format!("0.0.0.0:{port}"))]), [false; 2]);
    }

    #[test]
    fn wildcard_covers_all_addresses_on_same_port() {
        for (bound, other, expected) in [
            ("0.0.0.0:1", "[::1]:1", true),
            ("0.0.0.0:1", "127.0.0.1:2", false),
            ("10.0.0.1:1", "0.0.0.0:1", false),
            ("localhost:1", "127.0.0.1:1", true),
            ("127.0.0.1:1", "localhost:1", true),
            ("10.0.0.1:1", "localhost:1", false),
        ] {
            assert_eq!(covers(&url(bound), &url(other)), expected, "{bound} and {other}");
        }
    }
}
