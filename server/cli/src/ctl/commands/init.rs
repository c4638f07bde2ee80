//! `detcd init`: writes the certificates and the configuration files of a new cluster with mutual TLS.

use super::cert::{self, DAYS, DIR, SAN, WRITE_OUT, shown};
use crate::ctl::args::Given;
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::Flag;
use crate::ctl::report::Report;
use crate::pki::files::{self, At};
use crate::pki::{Directory, Member};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const CONFIG_FILE: &str = "detcd.yaml";
const ADMIN_FILE: &str = "admin.env";
/// That of the Debian package.
const INSTALLED_DATA_DIR: &str = "/var/lib/detcd";

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "init",
    takes: "[flags] NAME=HOST[:PORT]...",
    about: "Write CAs, certificates, an administrator's credentials and a configuration file for each member",
    details: "PORT is the client port, 2379 by default, and the next one is the peer port. Without --config-dir, the \
              members run from the new directory, which suits a trial on one machine. Nothing is overwritten.",
    flags: &[
        Flag::text("config-dir", "", "Where each member's files will be on its host, such as /etc/detcd"),
        Flag::text("data-dir", INSTALLED_DATA_DIR, "With --config-dir, each member's data directory"),
        Flag::text("witness", "", "The member that votes but stores no data, if any"),
        DAYS,
        DIR,
        SAN,
        WRITE_OUT,
    ],
    is_extension: true,
    does: Does::Work(|call| Box::pin(async move { init(&call) })),
    ..PLAIN
};

struct Plan {
    root: PathBuf,
    members: Vec<Member>,
    /// `--config-dir` and `--data-dir`.
    installed: Option<[PathBuf; 2]>,
    token: String,
}

fn members(given: &Given) -> Result<Vec<Member>, String> {
    let mut members: Vec<Member> = Vec::new();
    for text in cert::arguments(given).iter().flat_map(|word| word.split(',')) {
        let member = Member::parse(text)?;
        for other in &members {
            let (names, is_same_host) =
                (format!("{} and {}", other.name, member.name), other.has_host_of(&member));
            if other.name == member.name {
                return Err(format!("two members are named {}", member.name));
            } else if other.is_loopback() != member.is_loopback() {
                return Err(format!(
                    "only one of {names} has a loopback address; use addresses that all members can reach"
                ));
            } else if is_same_host && given.has("config-dir") {
                return Err(format!("{names} are on one host, so they cannot both use --config-dir"));
            } else if is_same_host && other.client_port.abs_diff(member.client_port) < 2 {
                return Err(format!(
                    "{names} would share a port; each uses its client port and the next one"
                ));
            }
        }
        members.push(member);
    }
    if members.is_empty() {
        return Err("name the members, as in `detcd init m1=10.0.1.1 m2=10.0.1.2 m3=10.0.1.3`".to_owned());
    }
    if given.has("witness") {
        let (name, has_two_others) = (given.text("witness"), members.len() > 2);
        let witness = members.iter_mut().find(|member| member.name == name && has_two_others);
        let unlisted = || format!("--witness={name:?}: list a member of that name, and at least two others");
        witness.ok_or_else(unlisted)?.is_witness = true;
    }
    Ok(members)
}

impl Plan {
    fn new(given: &Given, seed: u64) -> Result<Plan, String> {
        let (members, root) = (members(given)?, cert::root(given)?);
        let root: PathBuf = std::path::absolute(&root).at(&root)?.components().collect();
        if root.symlink_metadata().is_ok() {
            return Err(format!(
                "{} already exists, and keys are never overwritten; pass a new --dir",
                shown(&root)
            ));
        }
        let installed = given
            .has("config-dir")
            .then(|| ["config-dir", "data-dir"].map(|flag| PathBuf::from(given.text(flag))));
        match &installed {
            None if given.has("data-dir") => Err("--data-dir needs --config-dir".to_owned()),
            Some(dirs) if !dirs.iter().all(|dir| dir.is_absolute()) => {
                Err("--config-dir and --data-dir must be absolute".to_owned())
            }
            _ => Ok(Plan { root, members, installed, token: format!("detcd-{seed:016x}") }),
        }
    }

    /// Where the member finds its files and its data when it runs.
    fn dirs(&self, member: &Member) -> [PathBuf; 2] {
        self.installed
            .clone()
            .unwrap_or_else(|| ["members", "data"].map(|parent| self.root.join(parent).join(&member.name)))
    }

    fn config(&self, member: &Member) -> String {
        // A JSON string is a YAML string too.
        let line = |key: &str, value: &str| format!("{key}: {}\n", Value::from(value));
        let ([config_dir, data_dir], listen, advertised) =
            (self.dirs(member), member.listen_urls(), member.advertised_urls());
        let peers: Vec<_> =
            self.members.iter().map(|peer| format!("{}={}", peer.name, peer.advertised_urls()[1])).collect();
        let mut lines = vec![
            line("name", &member.name),
            line("data-dir", &data_dir.to_string_lossy()),
            line("listen-client-urls", &listen[0]),
            line("listen-peer-urls", &listen[1]),
            line("advertise-client-urls", &advertised[0]),
            line("initial-advertise-peer-urls", &advertised[1]),
            line("initial-cluster", &peers.join(",")),
            line("initial-cluster-state", "new"),
            line("initial-cluster-token", &self.token),
            "strict-bootstrap: true\n".to_owned(),
            line("auto-compaction-mode", "periodic"),
            line("auto-compaction-retention", "24h"),
            "compact-on-pressure: true\n".to_owned(),
        ];
        let witness = self.members.iter().find(|member| member.is_witness);
        lines.extend(witness.map(|witness| line("initial-cluster-witness", &witness.name)));
        for (side, stem) in [("client", "server"), ("peer", "peer")] {
            let file = |key, name: String| line(key, &config_dir.join(name).to_string_lossy());
            lines.extend([
                format!("{side}-transport-security:\n  client-cert-auth: true\n"),
                file("  cert-file", format!("{stem}.crt")),
                file("  key-file", format!("{stem}.key")),
                file("  trusted-ca-file", format!("{side}-ca.crt")),
            ]);
        }
        lines.concat()
    }

    fn admin_variables(&self) -> String {
        let serving = self.members.iter().filter(|member| !member.is_witness);
        let endpoints: Vec<_> = serving.map(|member| member.advertised_urls()[0].clone()).collect();
        let file = |name| self.root.join("clients/root").join(name).display().to_string();
        [
            ("ENDPOINTS", endpoints.join(",")),
            ("CACERT", file("client-ca.crt")),
            ("CERT", file("client.crt")),
            ("KEY", file("client.key")),
        ]
        .map(|(name, value)| format!("export ETCDCTL_{name}={}\n", quoted(&value)))
        .concat()
    }

    fn write(&self, given: &Given) -> Result<(), String> {
        let (days, extra_hosts) = (cert::days(given)?, cert::extra_hosts(given)?);
        std::fs::create_dir_all(self.root.parent().unwrap_or(&self.root)).at(&self.root)?;
        files::create_dir(&self.root, |root| {
            let directory = Directory::create(root)?;
            for member in &self.members {
                let certificates = directory.issue(&member.name, &member.hosts(&extra_hosts), days)?;
                files::replace(&certificates[0].with_file_name(CONFIG_FILE), &self.config(member))?;
            }
            directory.issue("root", &[], days)?;
            files::replace(&root.join(ADMIN_FILE), &self.admin_variables())
        })
    }

    fn next_steps(&self) -> String {
        let word = |path: &Path| quoted(&path.to_string_lossy());
        let start =
            |member| format!("  detcd --config-file {}\n", word(&self.dirs(member)[0].join(CONFIG_FILE)));
        let first = match &self.installed {
            Some([dir, _]) => format!(
                "Copy each member's files to {} on its host, and start it:\n{}\
                 With the Debian package, follow docs/getting-started.md#on-three-machines instead.\n",
                shown(dir),
                start(&self.members[0])
            ),
            None => format!("Start the members:\n{}", self.members.iter().map(start).collect::<String>()),
        };
        format!(
            "{first}Then enable authentication, and check the cluster:\n  . {}\n  detcd ctl user add root --no-password && \
             detcd ctl auth enable\n  detcd doctor\nKeep {} private: its keys give full access to the cluster.",
            word(&self.root.join(ADMIN_FILE)),
            shown(&self.root)
        )
    }
}

/// For any POSIX shell.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

fn init(Call { given, seed, .. }: &Call) -> Result<(), Failure> {
    let (mut report, plan) =
        (Report::without_session(given)?, Plan::new(given, *seed).map_err(Failure::error)?);
    plan.write(given).map_err(Failure::error)?;
    let fields = |member: &Member| {
        let [client_url, peer_url] = member.advertised_urls();
        [member.name.clone(), client_url, peer_url, shown(&plan.root.join("members").join(&member.name))]
    };
    report.table(
        &["member", "client url", "peer url", "files"],
        plan.members.iter().map(|member| fields(member).into()),
    );
    report.note(plan.next_steps());
    let as_json =
        |member| Value::from_iter(["name", "client_url", "peer_url", "dir"].into_iter().zip(fields(member)));
    report.print(|| json!({"admin_env": shown(&plan.root.join(ADMIN_FILE)), "members": Value::from_iter(plan.members.iter().map(as_json))}))
}
