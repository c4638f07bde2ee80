//! TLS files as operators handle them: checked before a start, replaced while running, shared between members.

use super::{Site, address, borrowed, get, say, with_tls_and_without};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use detcd_testkit::certificates::{Issued, write};
use detcd_testkit::{Cluster, detcd, dns_server, eventually, output};
use tokio::net::{TcpSocket, TcpStream};

fn without_a_line(pem: &str) -> String {
    pem.split_inclusive('\n').enumerate().filter(|(number, _)| *number != 2).map(|(_, line)| line).collect()
}

impl Site {
    async fn admits(&self, url: &str, client: &Issued) -> bool {
        match self.dial(address(url), Some(client), &["http/1.1"]).await {
            Ok(stream) => say(stream, &get("/version")).await.status == 200,
            Err(_) => false,
        }
    }

    fn crl(&self, serial: u64) -> String {
        let encoded = STANDARD.encode(self.authority.revoke(&[serial]));
        format!("-----BEGIN X509 CRL-----\n{encoded}\n-----END X509 CRL-----\n")
    }

    fn check_config(&self, flags: &[String]) -> (bool, String) {
        let ended = output(detcd().current_dir(self.path()).arg("--check-config").args(flags));
        (ended.status.success(), String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap())
    }
}

#[test]
fn check_config_reports_file_and_cause() {
    let site = Site::new();
    let (good, late) = (site.authority.issue("m", &[], 2), site.authority.issue_late("m", &[]));
    let ca = &site.authority.certificate;
    for (pair, file, content, cause) in [
        (&good, "ca.pem", None, "No such file"),
        (&good, "ca.pem", Some(without_a_line(ca)), "malformed certificate"),
        (&good, "ca.pem", Some(format!("\u{feff}{ca}")), "BOM"),
        (&good, "ca.pem", Some(late.certificate.clone()), "expired on"),
        (&late, "member.pem", Some(late.certificate.clone()), "expired on"),
        (&good, "member-key.pem", Some(late.key.clone()), "does not match"),
        (&good, "member-key.pem", Some(good.key.replace("PRIVATE", "ENCRYPTED PRIVATE")), "encrypted"),
        (&good, "member-key.pem", Some(good.key.replace('\n', "")), "PEM block"),
    ] {
        write(site.path(), "ca.pem", ca);
        site.install("member", pair);
        match content {
            Some(content) => drop(write(site.path(), file, content)),
            None => std::fs::remove_file(site.path().join(file)).unwrap(),
        }
        for side in ["", "peer-"] {
            let (is_fine, text) = site.check_config(&site.flags(side, &["trusted-ca-file=DIR/ca.pem"]));
            assert!(!is_fine && text.contains(file) && text.contains(cause), "{cause}: {text}");
            assert!(!text.contains(pair.key.lines().nth(1).unwrap()), "the key was printed");
        }
    }
}

#[test]
fn unsupported_suites_and_replaced_ca_produce_warnings() {
    let site = Site::new();
    write(
        site.path(),
        "ca.pem",
        site.authority.issue_late("old", &[]).certificate + &site.authority.certificate,
    );
    let suites = "cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let (is_fine, text) = site.check_config(&site.flags("", &["trusted-ca-file=DIR/ca.pem", suites]));
    assert!(
        is_fine && text.contains("suites TLS_RSA_WITH_AES_128_CBC_SHA\n") && text.contains("expired"),
        "{text}"
    );
}

#[tokio::test]
async fn corrupt_files_are_ignored_without_delaying_crl_reload() {
    let site = Site::new();
    write(site.path(), "crl", site.crl(9));
    let flags = site.flags("", &["trusted-ca-file=DIR/ca.pem", "client-crl-file=DIR/crl"]);
    let (cluster, url) = with_tls_and_without(&flags).await;
    let [alice, bob, carol] = [2, 3, 4].map(|serial| site.authority.issue("user", &[], serial));
    write(site.path(), "member-key.pem", &alice.key);
    write(site.path(), "ca.pem", without_a_line(&site.authority.certificate));
    cluster.members[0].has_logged("ca.pem: certificate 1: x509: malformed certificate").await;
    assert!(site.admits(&url, &carol).await);
    write(site.path(), "crl", site.crl(3) + &site.crl(4));
    eventually("the second CRL to apply", || async { (!site.admits(&url, &carol).await).then_some(()) })
        .await;
    assert!(site.admits(&url, &alice).await && !site.admits(&url, &bob).await);
}

#[tokio::test]
async fn expiry_metric_is_updated_on_reload() {
    let site = Site::new();
    let (cluster, url) = with_tls_and_without(&site.flags("", &[])).await;
    let hours_left = async || {
        let text = say(TcpStream::connect(address(&url)).await.unwrap(), &get("/metrics")).await.body;
        let now_secs = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
        let series = text.lines().filter(|line| line.starts_with("detcd_tls_certificate_expiry"));
        let values = series.map(|line| line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap());
        values.map(|secs| ((secs - now_secs) / 3600.0).round()).collect::<Vec<_>>()
    };
    assert_eq!(hours_left().await, [24.0]);
    site.install("member", &site.authority.issue_late("member", &[]));
    cluster.members[0].has_logged("member.pem expired on").await;
    assert_eq!(hours_left().await, [-24.0]);
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs loopback addresses other than 127.0.0.1")]
async fn wildcard_peer_certificate_matches_any_ptr_record() {
    let site = Site::new();
    let wildcard = site.authority.issue("peer", &["*.etcd.test"], 2);
    let dns = dns_server::serve(|name| {
        let host = if name == "3.9.0.127.in-addr.arpa" { "m.notetcd.test" } else { "m.etcd.test" };
        Some(vec![("service.test".to_owned(), 0), (host.to_owned(), 0)])
    });
    let mut cluster = Cluster::of(1, &borrowed(&site.flags("peer-", &["trusted-ca-file=DIR/ca.pem"])));
    let member = &mut cluster.members[0];
    member.set_variable("DETCD_DNS_SERVER", dns.await);
    member.encrypt_peers();
    member.start();
    member.ready().await;
    // Source addresses that /etc/hosts does not list.
    for (source, status) in [("127.0.9.2:0", 200), ("127.0.9.3:0", 0)] {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(source.parse().unwrap()).unwrap();
        let stream = socket.connect(address(&member.peer_url).parse().unwrap()).await.unwrap();
        let stream = site.handshake(stream, Some(&wildcard), &["http/1.1"]).await.unwrap();
        assert_eq!(say(stream, &get("/version")).await.status, status, "from {source}");
    }
    member.has_logged("does not match any of DNSNames").await;
}
