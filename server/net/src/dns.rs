//! SRV and PTR lookups at the servers in /etc/resolv.conf. The C library has no SRV lookup and returns only one name for an
//! address, while a Kubernetes pod has one per service. ARCHITECTURE.md explains why this is not hickory-resolver.

use resolv_conf::Config;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, header_buffer};
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

const RESOLV_CONF: &str = "/etc/resolv.conf";
/// Names the server to ask in place of those, with its port: /etc/resolv.conf has none, and Consul's is 8600.
const SERVER_VARIABLE: &str = "DETCD_DNS_SERVER";
const PORT: u16 = 53;
/// Of an answer over UDP: what is longer comes over TCP.
const DATAGRAM_BYTES_MAX: usize = 4096;

/// Whom to ask, and how often.
#[derive(Debug)]
pub(crate) struct Dns {
    pub servers: Vec<SocketAddr>,
    /// Domains in which a name with fewer than `dots_min` dots is looked for first, and any other one last.
    search: Vec<String>,
    dots_min: usize,
    /// For one answer.
    answer_max: Duration,
    attempts: u32,
}

/// Where a service is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub host: String,
    pub port: u16,
}

/// Why nobody knows whether there are such records.
#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    #[error("{SERVER_VARIABLE}: expected address:port of a DNS server, found {0:?}")]
    Server(String),
    #[error("error querying DNS SRV records for {name}: {reason}")]
    Unanswered { name: String, reason: String },
}

impl Dns {
    /// As the machine is set up.
    pub(crate) fn of_system() -> Result<Dns, DnsError> {
        // Without the file the server is this machine, as the C library has it.
        let mut dns = Dns::new(&std::fs::read(RESOLV_CONF).unwrap_or_default());
        if let Some(server) = std::env::var_os(SERVER_VARIABLE) {
            let server = server.to_string_lossy();
            dns.servers = vec![server.parse().map_err(|_| DnsError::Server(server.into_owned()))?];
        }
        Ok(dns)
    }

    /// By a file of that form; what cannot be read of it is passed over.
    fn new(resolv_conf: &[u8]) -> Dns {
        let (config, _) = Config::parse_with_errors(resolv_conf);
        // With its scope, which only the system knows.
        let addresses = config.get_nameservers_or_local();
        let addresses = addresses
            .iter()
            .filter_map(|address| (address.to_string().as_str(), PORT).to_socket_addrs().ok());
        Dns {
            servers: addresses.flatten().collect(),
            search: config.get_last_search_or_domain().cloned().collect(),
            dots_min: config.ndots as usize,
            answer_max: Duration::from_secs(u64::from(config.timeout.max(1))),
            attempts: config.attempts.max(1),
        }
    }

    /// The places that a name's records tell; none where there is no such name.
    pub(crate) async fn places(&self, name: &str) -> Result<Vec<Place>, DnsError> {
        let mut unanswered = None;
        for full_name in self.full_names(name) {
            match self.ask(&full_name, TYPE::SRV).await.map(places) {
                Ok(places) if places.is_empty() => {}
                Ok(places) => return Ok(places),
                Err(reason) => unanswered = Some(reason),
            }
        }
        match unanswered {
            None => Ok(Vec::new()),
            Some(reason) => Err(DnsError::Unanswered { name: name.to_owned(), reason }),
        }
    }

    /// All names in the PTR records of an address.
    pub(crate) async fn names_of(&self, address: IpAddr) -> Result<Vec<String>, String> {
        let records = self.ask(&reverse_name(address), TYPE::PTR).await?;
        let names = records.iter().filter_map(|record| match record {
            RData::PTR(name) => Some(name.0.to_string()),
            _ => None,
        });
        Ok(names.collect())
    }

    /// A name as it can be meant, in the order in which the C library tries them.
    fn full_names(&self, name: &str) -> Vec<String> {
        let mut names = vec![name.to_owned()];
        if !name.ends_with('.') {
            let within = self.search.iter().map(|domain| format!("{name}.{domain}"));
            let at = if name.matches('.').count() < self.dots_min { 0 } else { 1 };
            names.splice(at..at, within);
        }
        names
    }

    /// The first answer of any server.
    async fn ask(&self, name: &str, kind: TYPE) -> Result<Vec<RData<'static>>, String> {
        let mut reason = format!("{RESOLV_CONF} lists no usable name server");
        for _ in 0..self.attempts {
            for server in &self.servers {
                reason = match timeout(self.answer_max, exchange(*server, name, kind)).await {
                    Ok(Ok(records)) => return Ok(records),
                    Ok(Err(error)) => format!("DNS server {server}: {error}"),
                    Err(_) => format!("DNS server {server}: no response within {:?}", self.answer_max),
                };
            }
        }
        Err(reason)
    }
}

/// Asks one server once, over UDP, and over TCP where the answer is too long for that.
async fn exchange(server: SocketAddr, name: &str, kind: TYPE) -> io::Result<Vec<RData<'static>>> {
    let name = Name::new(name).map_err(io::Error::other)?;
    // Whoever answers in the server's place has to guess it: the keys of these hashers come from the operating system.
    let id = RandomState::new().build_hasher().finish() as u16;
    let mut question = Packet::new_query(id);
    question.set_flags(PacketFlag::RECURSION_DESIRED);
    question.questions.push(Question::new(name.clone(), kind.into(), CLASS::IN.into(), false));
    let question = question.build_bytes_vec().map_err(io::Error::other)?;
    let any_port: SocketAddr = match server {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(any_port).await?;
    socket.connect(server).await?;
    socket.send(&question).await?;
    let mut answer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let length = socket.recv(&mut answer).await?;
        let answer = &answer[..length];
        // What answers no question of ours is passed over.
        if header_buffer::id(answer) != Ok(id)
            || header_buffer::has_flags(answer, PacketFlag::RESPONSE) != Ok(true)
        {
            continue;
        }
        if header_buffer::has_flags(answer, PacketFlag::TRUNCATION) != Ok(true) {
            return read(answer, &name);
        }
        break;
    }
    let mut stream = TcpStream::connect(server).await?;
    stream.write_u16(u16::try_from(question.len()).map_err(io::Error::other)?).await?;
    stream.write_all(&question).await?;
    let mut answer = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut answer).await?;
    read(&answer, &name)
}

fn read(answer: &[u8], name: &Name<'_>) -> io::Result<Vec<RData<'static>>> {
    let answer = Packet::parse(answer).map_err(io::Error::other)?;
    if answer.questions.first().is_none_or(|question| question.qname != *name) {
        return Err(io::Error::other("the response is for another query"));
    }
    match answer.rcode() {
        RCODE::NoError => {}
        RCODE::NameError => return Ok(Vec::new()),
        other => return Err(io::Error::other(format!("responded with {other:?}"))),
    }
    let is_final = answer.has_flags(PacketFlag::AUTHORITATIVE_ANSWER)
        || answer.has_flags(PacketFlag::RECURSION_AVAILABLE);
    if answer.answers.is_empty() && !is_final {
        return Err(io::Error::other("lame referral: the server is neither authoritative nor recursive"));
    }
    Ok(answer.answers.into_iter().map(|record| record.rdata.into_owned()).collect())
}

fn places(records: Vec<RData<'_>>) -> Vec<Place> {
    let places = records.iter().filter_map(|record| match record {
        // The root as the target says that there is no such service.
        RData::SRV(srv) if srv.target.iter().next().is_some() => {
            Some(Place { host: srv.target.to_string(), port: srv.port })
        }
        _ => None,
    });
    places.collect()
}

fn reverse_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(v4) => format!("{}.in-addr.arpa", Ipv4Addr::from_bits(v4.to_bits().swap_bytes())),
        IpAddr::V6(v6) => {
            let nibbles: String =
                format!("{:032x}", v6.to_bits()).chars().rev().flat_map(|digit| [digit, '.']).collect();
            nibbles + "ip6.arpa"
        }
    }
}

/// All names and aliases of an address in /etc/hosts.
pub(crate) fn names_in_hosts_file(address: IpAddr) -> Vec<String> {
    names_in(&String::from_utf8_lossy(&std::fs::read("/etc/hosts").unwrap_or_default()), address)
}

fn names_in(hosts: &str, address: IpAddr) -> Vec<String> {
    let lines = hosts.lines().filter_map(|line| {
        let mut fields = line.split('#').next()?.split_whitespace();
        (fields.next()?.parse() == Ok(address)).then_some(fields)
    });
    lines.flatten().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_testkit::dns_server::serve;

    async fn asked(dns: &Dns, name: &str) -> Result<Vec<(String, u16)>, String> {
        let places = dns.places(name).await.map_err(|error| error.to_string())?;
        Ok(places.into_iter().map(|place| (place.host, place.port)).collect())
    }

    #[test]
    fn resolv_conf_sets_servers_and_search_domains() {
        let file = b"nameserver 10.0.0.2\nnameserver ::1\nsearch a.example b.example\noptions ndots:3 timeout:1 odd\n";
        let dns = Dns::new(file);
        assert_eq!(dns.servers, ["10.0.0.2:53".parse().unwrap(), "[::1]:53".parse().unwrap()]);
        assert_eq!((dns.answer_max, dns.attempts), (Duration::from_secs(1), 2));
        assert_eq!(dns.full_names("_s._tcp.x"), ["_s._tcp.x.a.example", "_s._tcp.x.b.example", "_s._tcp.x"]);
        assert_eq!(
            dns.full_names("_s._tcp.x.y"),
            ["_s._tcp.x.y", "_s._tcp.x.y.a.example", "_s._tcp.x.y.b.example"]
        );
        assert_eq!(dns.full_names("x."), ["x."]);
        assert_eq!(Dns::new(b"").servers[0], "127.0.0.1:53".parse().unwrap());
    }

    #[test]
    fn reverse_lookups_cover_aliases_and_both_families() {
        let hosts = "10.0.0.1\ta a.test # b\n#10.0.0.1 c\n10.0.0.10 d\n\n10.0.0.1 e";
        assert_eq!(names_in(hosts, [10, 0, 0, 1].into()), ["a", "a.test", "e"]);
        assert_eq!(reverse_name([10, 2, 3, 4].into()), "4.3.2.10.in-addr.arpa");
        assert_eq!(reverse_name("fd00::1a".parse().unwrap()), format!("a.1.{}d.f.ip6.arpa", "0.".repeat(28)));
    }

    #[test]
    fn empty_answer_requires_authoritative_or_recursive_server() {
        let name = Name::new("a.test").unwrap();
        let flags = [PacketFlag::RESPONSE, PacketFlag::AUTHORITATIVE_ANSWER, PacketFlag::RECURSION_AVAILABLE];
        let is_accepted = flags.map(|flag| {
            let mut answer = Packet::new_reply(1);
            answer.set_flags(flag);
            answer.questions.push(Question::new(name.clone(), TYPE::SRV.into(), CLASS::IN.into(), false));
            read(&answer.build_bytes_vec().unwrap(), &name).is_ok()
        });
        assert_eq!(is_accepted, [false, true, true]);
    }

    #[tokio::test]
    async fn srv_lookup_uses_search_domains_and_fallbacks() {
        let many: Vec<(String, u16)> = (1..=30).map(|port| ("member.example".to_owned(), port)).collect();
        let records = many.clone();
        let server = serve(move |name| match name {
            "few.example" => Some(records[..2].to_vec()),
            "many" => Some(records.clone()),
            "odd" => Some(vec![(".".to_owned(), 1)]),
            "broken" | "broken.example" => None,
            _ => Some(Vec::new()),
        });
        let server = server.await;
        // Nobody listens at the first.
        let servers = vec!["127.0.0.1:1".parse().unwrap(), server];
        let dns = Dns { servers, ..Dns::new(b"search example\n") };
        assert_eq!(asked(&dns, "few").await, Ok(many[..2].to_vec()), "in the domain that is searched");
        assert_eq!(asked(&dns, "many").await, Ok(many), "over TCP");
        assert_eq!(asked(&dns, "none").await, Ok(vec![]));
        assert_eq!(asked(&dns, "odd").await, Ok(vec![]), "there is decidedly no such service");
        let error = asked(&dns, "broken").await.unwrap_err();
        let expected = format!("SRV records for broken: DNS server {server}: responded with ServerFailure");
        assert!(error.ends_with(&expected), "{error}");
    }
}
