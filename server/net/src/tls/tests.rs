//! Handshakes between two sides in memory.

use super::{Tls, TlsError, reason, self_signed};
use detcd_flags::{Allowed, KeyPair, TlsSettings, Versions};
use rustls::pki_types::ServerName;
use std::path::Path;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use detcd_testkit::certificates::{self, Authority, Issued, write};

/// An authority, what it signed for a server at `localhost`, and the files of that.
struct Site {
    dir: TempDir,
    authority: Authority,
    server: TlsSettings,
}

fn pair(dir: &Path, name: &str, issued: &Issued) -> Option<KeyPair> {
    let certificate = write(dir, &format!("{name}.pem"), &issued.certificate);
    Some(KeyPair { certificate, key: write(dir, &format!("{name}-key.pem"), &issued.key) })
}

impl Site {
    fn new() -> Site {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new("ca");
        let server = authority.issue("server", &["localhost", "127.0.0.1"], 1);
        let server = TlsSettings {
            certificate: pair(dir.path(), "server", &server),
            trusted_ca: Some(write(dir.path(), "ca.pem", &authority.certificate)),
            ..TlsSettings::default()
        };
        Site { dir, authority, server }
    }

    /// One that trusts the same authority and shows this.
    fn client(&self, shown: Option<&Issued>) -> TlsSettings {
        let certificate = shown.and_then(|issued| pair(self.dir.path(), "client", issued));
        TlsSettings { certificate, trusted_ca: self.server.trusted_ca.clone(), ..TlsSettings::default() }
    }
}

/// A byte each way between two sides; the text is of whoever refused, the server first.
async fn shake(server: &Tls, client: &Tls) -> Result<(), String> {
    let (near, far) = tokio::io::duplex(64 * 1024);
    let accept = async {
        let mut stream = TlsAcceptor::from(server.server().unwrap()).accept(far).await?;
        let byte = stream.read_u8().await?;
        stream.write_u8(byte).await?;
        stream.flush().await
    };
    let connect = async {
        let name = ServerName::try_from("localhost").unwrap();
        let mut stream = TlsConnector::from(client.client().unwrap()).connect(name, near).await?;
        stream.write_u8(7).await?;
        stream.flush().await?;
        stream.read_u8().await
    };
    let (accepted, connected) = tokio::join!(accept, connect);
    match (accepted, connected) {
        (Ok(()), Ok(7)) => Ok(()),
        (Err(error), _) => Err(reason(&error)),
        (_, Err(error)) => Err(format!("client: {}", reason(&error))),
        (_, Ok(other)) => panic!("sent 7, got {other}"),
    }
}

async fn between(server: TlsSettings, client: TlsSettings) -> Result<(), String> {
    shake(&Tls::new(server).unwrap(), &Tls::new(client).unwrap()).await
}

#[tokio::test]
async fn only_clients_signed_by_trusted_ca_are_accepted() {
    let site = Site::new();
    let other = Authority::new("ca");
    let hosts = ["localhost"];
    for (what, shown, expected) in [
        ("a good one", Some(site.authority.issue("alice", &hosts, 2)), Ok(())),
        ("none", None, Err("peer sent no certificates")),
        ("another authority's", Some(other.issue("alice", &hosts, 2)), Err("invalid peer certificate")),
        (
            "an expired one",
            Some(site.authority.issue_late("alice", &hosts)),
            Err("invalid peer certificate: certificate expired"),
        ),
    ] {
        let shaken = between(site.server.clone(), site.client(shown.as_ref())).await;
        match (shaken, expected) {
            (Ok(()), Ok(())) => {}
            (Err(text), Err(expected)) => assert!(text.contains(expected), "{what}: {text}"),
            (shaken, _) => panic!("{what}: {shaken:?}"),
        }
    }
    let open = TlsSettings { trusted_ca: None, ..site.server.clone() };
    assert_eq!(between(open, site.client(None)).await, Ok(()), "nobody asked for a certificate");
}

#[tokio::test]
async fn client_verifies_server_name_and_ca() {
    let site = Site::new();
    let alice = site.authority.issue("alice", &["localhost"], 2);
    for (what, server, expected) in [
        (
            "a name that was not dialled",
            site.authority.issue("server", &["elsewhere"], 3),
            "not valid for name",
        ),
        (
            "another authority",
            Authority::new("ca").issue("server", &["localhost"], 3),
            "invalid peer certificate",
        ),
        ("an expired one", site.authority.issue_late("server", &["localhost"]), "expired"),
    ] {
        let server =
            TlsSettings { certificate: pair(site.dir.path(), "other", &server), ..site.server.clone() };
        let (server, client) = (Tls::new(server).unwrap(), Tls::new(site.client(Some(&alice))).unwrap());
        let (near, far) = tokio::io::duplex(64 * 1024);
        let accept = TlsAcceptor::from(server.server().unwrap()).accept(far);
        let name = ServerName::try_from("localhost").unwrap();
        let connect = TlsConnector::from(client.client().unwrap()).connect(name, near);
        let (_, connected) = tokio::join!(accept, connect);
        let text = connected.unwrap_err().to_string();
        assert!(text.contains(expected), "{what}: {text}");
    }
    assert!(Tls::new(TlsSettings::default()).unwrap().client().is_err(), "nothing says whom to believe");
}

#[tokio::test]
async fn allowed_common_names_and_hostnames_are_enforced() {
    let site = Site::new();
    let alice = site.authority.issue("alice", &["localhost", "a.example"], 2);
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    for (allowed, admitted) in [
        (Allowed::CommonNames(names(&["bob", "alice"])), true),
        (Allowed::CommonNames(names(&["bob"])), false),
        (Allowed::Hostnames(names(&["b.example", "a.example"])), true),
        (Allowed::Hostnames(names(&["b.example"])), false),
    ] {
        let server = TlsSettings { allowed: allowed.clone(), ..site.server.clone() };
        let shaken = between(server, site.client(Some(&alice))).await;
        assert_eq!(shaken.is_ok(), admitted, "{allowed:?}: {shaken:?}");
        if let Err(text) = shaken {
            assert_eq!(text, "client certificate authentication failed");
        }
    }
}

#[tokio::test]
async fn disallowed_client_gets_bad_certificate_alert() {
    let site = Site::new();
    let alice = site.authority.issue("alice", &["localhost"], 2);
    let allowed = Allowed::CommonNames(vec!["bob".to_owned()]);
    let server = Tls::new(TlsSettings { allowed, ..site.server.clone() }).unwrap();
    let client = Tls::new(site.client(Some(&alice))).unwrap();
    let (near, far) = tokio::io::duplex(64 * 1024);
    let accept = TlsAcceptor::from(server.server().unwrap()).accept(far);
    let name = ServerName::try_from("localhost").unwrap();
    let connect = async {
        // With TLS 1.3 a client is done before the server has looked at its certificate.
        TlsConnector::from(client.client().unwrap()).connect(name, near).await?.read_u8().await
    };
    let (_, told) = tokio::join!(accept, connect);
    assert_eq!(reason(&told.unwrap_err()), "remote error: tls: bad certificate");
}

#[tokio::test]
async fn revoked_certificate_is_rejected_by_serial_number() {
    let site = Site::new();
    let (good, bad) = (
        site.authority.issue("good", &["localhost"], 2),
        site.authority.issue("bad", &["localhost"], 0x80_02),
    );
    for list in [site.authority.revoke(&[0x80_02, 9]), Authority::new("other").revoke(&[0x80_02])] {
        let revoked = Some(write(site.dir.path(), "crl.der", list));
        let server = TlsSettings { revoked, ..site.server.clone() };
        assert_eq!(between(server.clone(), site.client(Some(&good))).await, Ok(()));
        let text = between(server, site.client(Some(&bad))).await.unwrap_err();
        assert!(text.contains("certificate serial 8002 revoked"), "{text}");
    }
}

#[tokio::test]
async fn trusted_self_signed_ca_certificate_works_as_leaf() {
    let site = Site::new();
    let own = certificates::self_signed("own", &["localhost"]);
    let trusted_ca = Some(write(site.dir.path(), "own-ca.pem", &own.certificate));
    let certificate = pair(site.dir.path(), "own", &own);
    let both = TlsSettings { certificate, trusted_ca, ..TlsSettings::default() };
    assert_eq!(between(both.clone(), both.clone()).await, Ok(()));
    let strange = certificates::self_signed("own", &["localhost"]);
    let strange = TlsSettings { certificate: pair(site.dir.path(), "strange", &strange), ..both.clone() };
    assert!(between(both, strange).await.is_err(), "another of the same name");
}

#[tokio::test]
async fn versions_and_cipher_suites_follow_settings() {
    let site = Site::new();
    let alice = site.authority.issue("alice", &["localhost"], 2);
    let client = |versions, suites: &[&str]| TlsSettings {
        versions,
        cipher_suites: suites.iter().map(|name| (*name).to_owned()).collect(),
        ..site.client(Some(&alice))
    };
    let server = |versions| TlsSettings { versions, ..site.server.clone() };
    use Versions::{All, Tls12, Tls13};
    assert_eq!(between(server(Tls13), client(All, &[])).await, Ok(()));
    assert_eq!(between(server(Tls12), client(All, &[])).await, Ok(()));
    assert!(between(server(Tls13), client(Tls12, &[])).await.is_err());
    for go in ["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305"] {
        assert_eq!(between(server(All), client(Tls12, &[go])).await, Ok(()), "{go}");
    }
    let weak = client(All, &["TLS_RSA_WITH_AES_128_CBC_SHA"]);
    assert!(matches!(Tls::new(weak), Err(TlsError::NoCipherSuite { names }) if names.ends_with("CBC_SHA")));
}

#[tokio::test]
async fn reload_uses_valid_files_and_ignores_invalid_ones() {
    let site = Site::new();
    let alice = site.authority.issue("alice", &["localhost"], 2);
    let (server, client) =
        (Tls::new(site.server.clone()).unwrap(), Tls::new(site.client(Some(&alice))).unwrap());
    assert_eq!(shake(&server, &client).await, Ok(()));
    let broken = write(site.dir.path(), "server.pem", "not a certificate");
    server.look();
    assert_eq!(shake(&server, &client).await, Ok(()), "the one before is still there");
    let elsewhere = site.authority.issue("server", &["elsewhere"], 4);
    std::fs::write(&broken, &elsewhere.certificate).unwrap();
    server.look();
    assert_eq!(shake(&server, &client).await, Ok(()), "a certificate without its key is none");
    pair(site.dir.path(), "server", &elsewhere);
    server.look();
    assert!(shake(&server, &client).await.is_err(), "the new one is for another name");
}

#[tokio::test]
async fn self_signed_certificate_is_generated_once_and_usable() {
    let dir = tempfile::tempdir().unwrap();
    let fixtures = dir.path().join("fixtures/peer");
    let made = self_signed(&fixtures, vec!["localhost".to_owned(), "127.0.0.1".to_owned()], 1).unwrap();
    let before = std::fs::read(&made.key).unwrap();
    assert_eq!(self_signed(&fixtures, Vec::new(), 1).unwrap(), made);
    assert_eq!(std::fs::read(&made.key).unwrap(), before, "made once");
    use std::os::unix::fs::PermissionsExt;
    assert_eq!(std::fs::metadata(&made.key).unwrap().permissions().mode() & 0o777, 0o600);
    let both = TlsSettings { certificate: Some(made), is_self_signed: true, ..TlsSettings::default() };
    assert_eq!(between(both.clone(), both).await, Ok(()));
}

#[test]
fn self_signed_certificate_names_every_kind_of_host() {
    use x509_parser::extensions::GeneralName::{DNSName, IPAddress};
    let dir = tempfile::tempdir().unwrap();
    let urls = ["https://[::1]:2379", "https://10.0.0.1:2379", "https://m1.example:2379"];
    let hosts = urls.map(|url| detcd_member::config::Url::parse(url).unwrap().host().unwrap().to_owned());
    let pem = std::fs::read(self_signed(dir.path(), hosts.to_vec(), 1).unwrap().certificate).unwrap();
    let (_, pem) = x509_parser::pem::parse_x509_pem(&pem).unwrap();
    let certificate = pem.parse_x509().unwrap();
    assert_eq!(
        certificate.subject_alternative_name().unwrap().unwrap().value.general_names,
        [
            IPAddress(&std::net::Ipv6Addr::LOCALHOST.octets()),
            IPAddress(&[10, 0, 0, 1]),
            DNSName("m1.example")
        ]
    );
}

/// rcgen's default curve is P-384, whose handshakes take more CPU time.
#[test]
fn self_signed_key_is_p256() {
    let dir = tempfile::tempdir().unwrap();
    let pem = std::fs::read_to_string(self_signed(dir.path(), Vec::new(), 1).unwrap().key).unwrap();
    assert_eq!(rcgen::KeyPair::from_pem(&pem).unwrap().algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
}

#[tokio::test]
async fn key_is_parsed_regardless_of_pem_label() {
    let site = Site::new();
    let key = site.server.certificate.clone().unwrap().key;
    let text = std::fs::read_to_string(&key).unwrap();
    let client = site.client(Some(&site.authority.issue("client", &["localhost"], 2)));
    for label in ["ED25519 PRIVATE KEY", "ECDSA PRIVATE KEY", "RSA PRIVATE KEY"] {
        std::fs::write(&key, text.replace("PRIVATE KEY", label)).unwrap();
        assert_eq!(between(site.server.clone(), client.clone()).await, Ok(()), "{label}");
    }
}

#[test]
fn unusable_files_are_reported() {
    let site = Site::new();
    let ca = site.server.trusted_ca.clone().unwrap();
    let text = |settings: TlsSettings| Tls::new(settings).unwrap_err().to_string();
    let KeyPair { certificate, key } = site.server.certificate.clone().unwrap();
    let of = |certificate: &Path, key: &Path| TlsSettings {
        certificate: Some(KeyPair { certificate: certificate.to_owned(), key: key.to_owned() }),
        ..TlsSettings::default()
    };
    let missing = site.dir.path().join("missing.pem");
    assert!(text(of(&missing, &key)).starts_with(&format!("cannot read {}: ", missing.display())));
    assert!(text(of(&certificate, &certificate)).contains("a private key is expected"));
    assert!(text(of(&ca, &key)).contains("is not the key of the certificate"));
    let crl = TlsSettings { revoked: Some(ca), ..site.server.clone() };
    assert!(text(crl).contains("a certificate revocation list"), "a certificate is no list");
}
