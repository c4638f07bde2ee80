//! The files of `detcd init` and `detcd cert`. The runbooks in `tests/compat/runbooks` run a cluster from them.

use crate::connections::http_requests::say;
use crate::on_call::run;
use detcd_testkit::{detcd, eventually, free_port};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

fn files(dir: &Path, extension: &str) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|found| found == extension) {
            found.insert(path.clone(), fs::read_to_string(path).unwrap());
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn private_keys_are_owner_only_and_preserved() {
    let dir = tempfile::Builder::new().prefix("it's \"odd\" #").tempdir().unwrap();
    let run = |line: &str| run(detcd().current_dir(&dir).args(line.split(' ')));
    for line in [
        "init",
        "init a=h a=i",
        "init a=h b=h:2380",
        "init a=127.0.0.1 b=localhost",
        "init a=127.0.0.1 b=10.0.0.2",
        "init a=h --days 0",
        "init a=h b=i --witness b",
        "init a=h b=i c=j --witness d",
        "init a=h --config-dir etc",
        "cert list",
    ] {
        assert!(run(line).is_err() && fs::read_dir(&dir).unwrap().count() == 0, "{line}");
    }
    run("init no=10.0.0.1,b=fd00::2 c=10.0.0.3:4000 --san lb.example").unwrap();
    run("cert issue app").unwrap();
    let (keys, certificates) = (files(dir.path(), "key"), files(dir.path(), "crt"));
    assert_eq!(
        keys.keys().map(|key| key.metadata().unwrap().permissions().mode() & 0o777).collect::<Vec<_>>(),
        [0o600; 10]
    );
    for line in [
        "init a=h",
        "cert issue root",
        "cert issue b=h",
        "cert issue ../a",
        "cert issue user --witness",
        "cert renew app x",
        "cert renw",
        "cert retire-ca",
    ] {
        assert!(run(line).is_err() && files(dir.path(), "crt") == certificates, "{line}");
    }

    run("cert add-ca").unwrap();
    assert!(run("cert retire-ca").unwrap_err().contains("still signed by the old CA"));
    // As if `add-ca` had been interrupted.
    let bundle = dir.path().join("detcd-cluster/members/c/peer-ca.crt");
    fs::write(&bundle, &certificates[&bundle]).unwrap();
    assert!(run("cert renew").unwrap_err().contains("repeat `detcd cert add-ca`"));
    // Each rotation gets new CAs, although the one before was not finished.
    for line in [
        "cert add-ca",
        "cert renew --days 10",
        "cert add-ca",
        "cert renew",
        "cert retire-ca",
        "cert retire-ca",
    ] {
        run(line).unwrap();
    }
    let listed: serde_json::Value = serde_json::from_str(&run("cert list -w json").unwrap()).unwrap();
    let peer = &listed["certificates"][5];
    assert_eq!(peer["hosts"], serde_json::json!(["fd00::2", "lb.example", "localhost", "127.0.0.1", "::1"]));
    assert!(
        peer["issuer"].as_str().unwrap().starts_with("detcd peer-ca 4 ")
            && peer["days_left"].as_i64() <= Some(10),
        "{peer}"
    );
    assert_eq!(fs::read_to_string(&bundle).unwrap().matches("BEGIN").count(), 1);
    assert!(!fs::read_to_string(&bundle).unwrap().contains(&certificates[&bundle]));
    assert!(keys.iter().all(|(path, key)| fs::read_to_string(path).unwrap() == *key));
    let checked = run("--check-config --config-file detcd-cluster/members/no/detcd.yaml").unwrap();
    assert!(!checked.contains("warning"), "{checked}");
}

#[test]
fn only_witness_certificates_are_marked_including_after_renewal() {
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str| run(detcd().current_dir(&dir).args(line.split(' '))).unwrap();
    for line in ["init a=h b=i c=j --witness c", "cert issue d=k --witness", "cert issue e=l", "cert renew"] {
        run(line);
    }
    let listed: serde_json::Value = serde_json::from_str(&run("cert list -w json")).unwrap();
    let certificates = listed["certificates"].as_array().unwrap().iter();
    let marked = certificates.filter(|one| one["hosts"].to_string().contains("witness.detcd.invalid"));
    assert_eq!(marked.map(|one| one["name"].as_str().unwrap()).collect::<String>(), "ccdd");
    assert!(files(dir.path(), "yaml").values().all(|text| text.contains("initial-cluster-witness: \"c\"")));
    let admin = fs::read_to_string(dir.path().join("detcd-cluster/admin.env")).unwrap();
    assert!(admin.contains("ENDPOINTS='https://h:2379,https://i:2379'"), "{admin}");
}

/// A process that is killed when the test ends.
fn spawn(command: &mut std::process::Command) -> impl Drop + use<> {
    struct Running(std::process::Child);
    impl Drop for Running {
        fn drop(&mut self) {
            _ = (self.0.kill(), self.0.wait());
        }
    }
    Running(command.spawn().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_env_works_for_backup_and_console_requires_its_link() {
    let (dir, [client_port, peer_port]) = (tempfile::tempdir().unwrap(), [free_port(), free_port()]);
    run(detcd().current_dir(&dir).args(["init", &format!("m=127.0.0.1:{client_port}")])).unwrap();
    let config = dir.path().join("detcd-cluster/members/m/detcd.yaml");
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.replace(&format!(":{}", client_port + 1), &format!(":{peer_port}"))).unwrap();
    let admin = |line: &str| {
        let mut shell = std::process::Command::new("sh");
        shell
            .current_dir(&dir)
            .args(["-c", &format!(". detcd-cluster/admin.env && exec \"$0\" {line}")])
            .arg(detcd().get_program());
        shell
    };
    let _member = spawn(&mut admin("--config-file detcd-cluster/members/m/detcd.yaml 2>log"));
    for line in ["user add root --no-password", "auth enable", "put a b"] {
        run(&mut admin(&format!("ctl --command-timeout 60s {line}"))).unwrap();
    }
    let _commands =
        ["backup --archive archive 2>backup", "console >link"].map(|line| spawn(&mut admin(line)));
    let printed = async |file: &str, part: &str| {
        eventually(part, async || {
            fs::read_to_string(dir.path().join(file)).ok().filter(|text| text.contains(part))
        })
        .await
    };
    assert!(
        printed("backup", "archived a snapshot").await.contains(&format!("https://127.0.0.1:{client_port}"))
    );

    let link = printed("link", "/console/").await;
    let [_, _, address, secret, ..] = link.split('/').collect::<Vec<_>>()[..] else { panic!("{link}") };
    for (request, status, part) in [
        (format!("POST /{secret}/v3/kv/range"), 200, "Yg=="),
        (format!("GET /{secret}/console/"), 200, "<main"),
        (format!("GET /{secret}/console/members"), 200, "applied"),
        (format!("GET /{secret}/metrics"), 200, "etcd_server_has_leader 1"),
        (format!("POST /{}/v3/kv/range", &secret[1..]), 403, "open the link"),
        ("POST /v3/kv/range".to_owned(), 403, "open the link"),
    ] {
        let text = format!("{request} HTTP/1.0\r\nContent-Length: 14\r\n\r\n{{\"key\":\"YQ==\"}}");
        let response = say(tokio::net::TcpStream::connect(address).await.unwrap(), &text).await;
        assert!(response.status == status && response.body.contains(part), "{request}: {response:?}");
    }
}
