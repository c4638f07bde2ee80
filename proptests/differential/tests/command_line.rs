//! The program as it is called. That `cargo test` builds it, too, is because of this.

use std::process::Command;

#[test]
fn missing_server_binary_is_reported() {
    let mut differential = Command::new(env!("CARGO_BIN_EXE_differential"));
    differential.args(["--detcd", "/nowhere/detcd", "--etcd", "/nowhere/etcd", "--requests", "1"]);
    let said = differential.output().expect("it runs");
    let text = String::from_utf8_lossy(&said.stderr).into_owned();
    assert_eq!(said.status.code(), Some(2), "{text}");
    assert!(text.contains("'/nowhere/detcd'") && text.contains("there is no such program"), "{text}");
}
