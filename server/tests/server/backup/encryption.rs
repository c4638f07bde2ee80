//! Encrypted archives.

use super::{Archive, value};
use crate::on_call::{ctl, run};
use detcd_testkit::{Cluster, detcd};
use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;

const SECRET: &str = "secret-value";

/// Returns the flags for the public and the private key.
fn keygen(archive: &Archive, name: &str) -> (String, String) {
    let path = archive.dir.path().join(name);
    let public_key = run(detcd().args(["backup", "keygen"]).arg(&path)).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(run(detcd().args(["backup", "keygen"]).arg(&path)).unwrap_err().contains("already exists"));
    (format!("--encrypt-to={}", public_key.trim()), format!("--identity={}", path.display()))
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_archive_requires_private_key() {
    let (source, mut archive) = (Cluster::alone(&[]).await, Archive::local());
    let ((encrypt_to, identity), (other_key, other_identity)) =
        (keygen(&archive, "key"), keygen(&archive, "other"));
    ctl(&source, &format!("put in-snapshot {SECRET}")).unwrap();
    for revision in [3, 4] {
        archive.start(&source, &[&encrypt_to]);
        archive.reaches(revision - 1).await;
        ctl(&source, &format!("put in-log {SECRET}-{revision}")).unwrap();
        ctl(&source, &format!("role add {SECRET}-{revision}")).unwrap();
        archive.stop();
    }
    for file in [archive.files("log"), archive.files("snapshots")].concat() {
        let mut bytes = fs::read(&file).unwrap();
        let mut inflated = Vec::new();
        // A snapshot is not compressed.
        _ = flate2::read::DeflateDecoder::new(&bytes[12..]).read_to_end(&mut inflated);
        bytes.extend(inflated);
        assert!(!bytes.windows(SECRET.len()).any(|window| window == SECRET.as_bytes()), "{}", file.display());
    }
    assert_eq!(archive.ranges().len(), 1);
    archive.command(&["backup", "verify", "--skip-rebuild"]).unwrap();
    assert!(archive.command(&["backup", "verify"]).unwrap_err().contains("--identity"));
    archive.assert_restore_fails(&[], "name its private key with --identity");
    archive.assert_restore_fails(&[&other_identity], "is encrypted to another key");
    assert_eq!(value(&archive.restored(&[&identity]).await, "in-log"), format!("{SECRET}-4"));

    let error = archive.command(&["backup", "verify", &other_identity]).unwrap_err();
    assert!(error.contains("another key") && !error.contains("damaged"), "{error}");

    archive.start(&source, &[&other_key]);
    archive.has_logged("archived a snapshot", 2).await;
    archive.stop();
    assert_eq!(value(&archive.restored(&[&other_identity]).await, "in-snapshot"), SECRET);

    archive.start(&source, &[]);
    archive.fails_with("name its public keys with --encrypt-to");
}
