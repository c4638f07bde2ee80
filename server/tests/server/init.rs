//! The files of `detcd init` and `detcd cert`. The runbooks in `tests/compat/runbooks` run a cluster from them.

use crate::on_call::run;
use detcd_testkit::detcd;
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
async fn keys_are_private_and_survive_every_command_and_mistake() {
    let dir = tempfile::Builder::new().prefix("it's \"odd\" #").tempdir().unwrap();
    let run = |line: &str| run(detcd().current_dir(&dir).args(line.split(' ')));
    for line in [
        "init",
        "init a=h a=i",
        "init a=h b=h:2380",
        "init a=127.0.0.1 b=localhost",
        "init a=127.0.0.1 b=10.0.0.2",
        "init a=h --days 0",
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
