//! `detcd shadow`: sets this host up for a cutover (docs/migration.md#cutover), from the configuration of the etcd that runs on it.
//!
//! It inspects etcd, derives every file, and only then writes. The settings come first, because with them a member never founds a
//! cluster. An interrupted run can be repeated.

mod derive;
mod etcd;

use crate::client;
use crate::ctl::variables::{self, ENDPOINTS};
use crate::remote::cluster::{Cluster, Endpoints};
use crate::remote::error::{At, Error, SOURCE, TARGET};
use crate::remote::progress::Progress;
use crate::subcommand::{self, is_set, option, switch};
use crate::{backup, env_file, restore};
use clap::{ArgMatches, Command, value_parser};
use derive::{HEADER, Layout, Settings};
use detcd_member::disk::durable;
use detcd_member::pb::AuthUserListRequest;
use detcd_member::pb::detcdpb::GateRequest;
use detcd_net::sockets;
use etcd::{Etcd, Manager, absolute};
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{self, ExitCode};
use tokio::runtime::{Builder, Runtime};

const ABOUT: &str = "\
Start a read-only detcd member beside the etcd on this host, and write the service and the script for a cutover.

Run it as root on each of etcd's hosts. It only reads etcd. Without a flag, it looks for kubeadm's manifest, /etc/default/etcd,
/etc/etcd/etcd.conf and /etc/etcd.env. It connects with etcd's own certificate, unless ETCDCTL_CERT, ETCDCTL_KEY or ETCDCTL_USER
name other credentials. With auth enabled, those need the root role. See docs/migration.md.";

const TRIAL_UNIT: &str = include_str!("detcd-trial.service");
const FILE_VARIABLES: [&str; 3] = ["ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY"];
const OTHER_VARIABLES: [&str; 3] = ["ETCDCTL_USER", "ETCDCTL_PASSWORD", "ETCDCTL_INSECURE_SKIP_TLS_VERIFY"];

fn command() -> Command {
    Command::new("detcd shadow").about(ABOUT).args(etcd::flags()).args([
        option(
            "port-offset",
            "N",
            "Added to etcd's ports for detcd's private ones, and twice for the way back [default: 100]",
        )
        .value_parser(value_parser!(u16).range(1..)),
        option("root", "DIR", "Write everything below this directory, and start nothing"),
        switch("dry-run", "Print the member's settings, and change nothing"),
    ])
}

/// Runs `detcd shadow` with the arguments after its name. `seed` must differ between calls.
pub(crate) fn run(arguments: impl IntoIterator<Item = String>, seed: u64) -> ExitCode {
    subcommand::run(command(), arguments, |matches| Ok(matches.clone()), |matches| set_up(&matches, seed))
}

/// Where the files go.
struct Paths {
    settings: PathBuf,
    data_dir: PathBuf,
    script: PathBuf,
    units: PathBuf,
}

impl Paths {
    fn below(root: &Path) -> Paths {
        Paths {
            settings: root.join("etc/default/detcd"),
            data_dir: root.join("var/lib/detcd"),
            script: root.join("etc/detcd/cutover"),
            units: root.join("etc/systemd/system"),
        }
    }

    fn has_member(&self) -> bool {
        self.data_dir.join("member").exists() && !self.data_dir.join("restoring").exists()
    }

    fn old_settings(&self) -> String {
        fs::read_to_string(&self.settings).unwrap_or_default()
    }

    fn check_same_member(&self, settings: &Settings) -> Result<(), String> {
        let old = env_file::assignments(&self.old_settings())?;
        let differs = |name: &&str| old.get(&detcd_flags::etcd::variable(name)) != settings.get(*name);
        match ["name", "initial-cluster-token", "initial-advertise-peer-urls"].into_iter().find(differs) {
            Some(name) if self.has_member() => Err(format!(
                "{} holds a shadow with another --{name}; check the host and the file, or start over as in docs/migration.md#the-trial",
                self.data_dir.display()
            )),
            _ => Ok(()),
        }
    }

    fn check_unused(&self) -> Result<(), String> {
        // Its owner could replace the script, which root runs.
        let dir = durable::parent(&self.script);
        if fs::metadata(dir).is_ok_and(|found| found.uid() != rustix::process::geteuid().as_raw()) {
            return Err(format!(
                "{} belongs to another user; run this as root, and make root its owner",
                dir.display()
            ));
        }
        let text = self.old_settings();
        let is_used =
            self.has_member() || !env_file::assignments(&text).is_ok_and(|variables| variables.is_empty());
        match is_used && !text.starts_with(HEADER) {
            false => Ok(()),
            true => Err(format!(
                "{} or {} belongs to another detcd member; stop it, and move both away",
                self.settings.display(),
                self.data_dir.display()
            )),
        }
    }
}

fn set_up(matches: &ArgMatches, seed: u64) -> Result<String, String> {
    let (mut etcd, root) = (Etcd::load(matches)?, matches.get_one::<String>("root"));
    let (paths, starts) = (Paths::below(&absolute(root.map_or("/", String::as_str))?), root.is_none());
    paths.check_unused()?;
    let user = check_running(&etcd, starts)?;
    if let Err(cause) = etcd.complete_from_process() {
        eprintln!(
            "warning: any setting that is only on etcd's command line or in its unit is missed: {cause}"
        );
    }
    let (credentials, runtime) = (credentials(&etcd)?, Builder::new_current_thread().enable_all().build());
    let runtime = runtime.map_err(|error| format!("failed to start a runtime: {error}"))?;
    let own_url = etcd.urls("advertise-client-urls")?.first().map(ToString::to_string).unwrap_or_default();
    let source = endpoints(SOURCE, &own_url, &credentials)?;
    let (member, list) = runtime.block_on(inspect(&source)).map_err(explain)?;
    let layout = Layout::new(&etcd, list, matches.get_one("port-offset").copied().unwrap_or(100))?;
    let settings = layout.settings(&paths.data_dir)?;
    paths.check_same_member(&settings)?;
    let variables = settings.iter().map(|(name, value)| (detcd_flags::etcd::variable(name), value.clone()));
    detcd_flags::parse([], variables, |_| unreachable!("--config-file is not copied"))
        .map_err(|refusal| format!("detcd cannot run with etcd's settings: {refusal}"))?;
    let program = std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    let (text, script) = (
        derive::env_file(&settings, &paths.old_settings())?,
        layout.script([&program, &paths.script, &paths.data_dir], &credentials)?,
    );
    warn_of_omissions(&etcd);
    if is_set(matches, "dry-run") {
        return Ok(format!("{text}nothing was changed"));
    }
    let snapshot = match layout.is_first() && !paths.has_member() {
        true => Some(download(&runtime, &member, &endpoints(TARGET, &layout.endpoints(1)?, &credentials)?)?),
        false => None,
    };
    if starts {
        systemctl(&["stop", "detcd"])?;
    }
    write(&paths.settings, &text, 0o640)?;
    write(&paths.script, &script, 0o700)?;
    write(&paths.units.join("detcd-trial.service"), TRIAL_UNIT, 0o644)?;
    // Only etcd's user can be trusted to read its keys, also after they are renewed.
    if let Some(user) =
        user.filter(|_| settings.keys().any(|name| name.ends_with("-file") || name == "auth-token"))
    {
        let text = format!("{HEADER}. This is etcd's user, who can read its keys.\n[Service]\nUser={user}\n");
        write(&paths.units.join("detcd.service.d/shadow.conf"), &text, 0o644)?;
    }
    if let Some(snapshot) = snapshot {
        let named =
            ["name", "data-dir", "initial-cluster", "initial-cluster-token", "initial-advertise-peer-urls"];
        let flags = named.map(|name| format!("--{name}={}", settings[name]));
        let file = backup::path_of(&snapshot).display().to_string();
        restore::run_for([file, "--shadow".to_owned()].into_iter().chain(flags), seed)?;
    }
    if starts {
        systemctl(&["daemon-reload"])?;
        systemctl(&["enable", "--quiet", "--now", "--no-block", "detcd"])?;
    }
    Ok(report(&layout, &paths, &settings))
}

fn report(layout: &Layout<'_>, paths: &Paths, settings: &Settings) -> String {
    let data = match paths.has_member() {
        true => format!("has its data in {}", paths.data_dir.display()),
        false => format!("fetches its data from {}, once this command has run there", layout.first_name()),
    };
    format!(
        "{name} {data}. Its settings are in {}, and it takes over {}.\n\
         When every host is set up, run on one of them: systemctl enable --now detcd-trial\n\
         To move the clients, run: {} switch",
        paths.settings.display(),
        settings["take-over-client-urls"],
        paths.script.display(),
        name = settings["name"],
    )
}

/// Returns the user of etcd's process, if the system shows it.
fn check_running(etcd: &Etcd, starts: bool) -> Result<Option<u32>, String> {
    let user = sockets::user_at(&etcd.urls("listen-client-urls")?);
    let listed = etcd.flag("listen-client-urls").unwrap_or("etcd's default address");
    if user.is_none() && cfg!(target_os = "linux") {
        return Err(format!(
            "nothing on this host listens at {listed}; run this beside a running etcd, and name the file that it uses, or its flags after --"
        ));
    }
    if let Manager::Unit(unit) = &etcd.manager
        && starts
    {
        systemctl(&["is-active", "--quiet", unit])
            .map_err(|_| format!("{unit} is not active; name etcd's unit with --unit"))?;
    }
    Ok(user)
}

/// The `ETCDCTL_*` variables with which to reach both clusters. etcd's own certificate is a client certificate too, for its gateway.
fn credentials(etcd: &Etcd) -> Result<Settings, String> {
    let given = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let own = ["client-cert-file", "client-key-file"].map(|flag| etcd.flag(flag));
    let own = if own[0].is_some() { own } else { ["cert-file", "key-file"].map(|flag| etcd.flag(flag)) };
    let ca = etcd.flag("trusted-ca-file");
    let [certificate, key] = own.map(|path| path.filter(|_| ca.is_some() && given("ETCDCTL_CERT").is_none()));
    let mut credentials = Settings::new();
    for (name, default) in FILE_VARIABLES.into_iter().zip([ca, certificate, key]) {
        if let Some(path) = given(name).as_deref().or(default) {
            credentials.insert(name.to_owned(), absolute(path)?.display().to_string());
        }
    }
    credentials.extend(OTHER_VARIABLES.into_iter().filter_map(|name| Some((name.to_owned(), given(name)?))));
    Ok(credentials)
}

fn endpoints(name: &'static str, urls: &str, credentials: &Settings) -> Result<Endpoints, String> {
    let named = credentials.iter().map(|(name, value)| (name.clone(), value.clone().into()));
    let settings = variables::connection(&named.chain([(ENDPOINTS.to_owned(), urls.into())]).collect())?;
    Endpoints::new(name, client::Settings { is_auth_optional: true, is_long_running: true, ..settings })
}

async fn inspect(source: &Endpoints) -> Result<(Cluster, detcd_member::pb::MemberListResponse), Error> {
    let member = source.connect().await?;
    // Every later step needs the root role.
    member.auth().user_list(AuthUserListRequest {}).await.at(SOURCE)?;
    let gate = member.operations().gate(GateRequest::default()).await;
    if gate.is_ok_and(|response| !response.get_ref().take_over_urls.is_empty()) {
        return Err(Error::Fatal(format!(
            "detcd already serves {}; for a lost member, run `detcd recover join`",
            member.url
        )));
    }
    let list = member.members().await?;
    Ok((member, list))
}

/// A second restore would give the shadow a member with other data.
fn download(runtime: &Runtime, member: &Cluster, shadow: &Endpoints) -> Result<File, String> {
    runtime.block_on(async {
        if let Ok(running) = shadow.connect().await
            && running.status().await.is_ok()
        {
            return Err(format!(
                "the shadow already runs at {}; to give this host its data again, run `detcd recover join`. To start over, first \
                 stop detcd and empty its data directory on every host",
                running.url
            ));
        }
        member.snapshot(&mut Progress::new()).await.map_err(explain)
    })
}

/// This command takes its credentials from variables.
fn explain(error: Error) -> String {
    let flags = [("user", "USER or ETCDCTL_CERT"), ("cacert", "CACERT"), ("cert", "CERT"), ("key", "KEY")];
    let rename =
        |text: String, (flag, name)| text.replace(&format!("--from-{flag}"), &format!("ETCDCTL_{name}"));
    let hint = "auth is enabled, so ETCDCTL_USER or ETCDCTL_CERT must name a user with the root role";
    flags
        .into_iter()
        .fold(error.to_string(), rename)
        .replace("user name not found", &format!("user name not found; {hint}"))
}

fn warn_of_omissions(etcd: &Etcd) {
    if !etcd.configuration.unknown.is_empty() {
        eprintln!("warning: detcd has no {}", etcd.configuration.unknown.join(", "));
    }
    if etcd.flag("wal-dir").is_some() {
        eprintln!("warning: etcd has a --wal-dir, but detcd's WAL will be in its data directory");
    }
}

fn write(path: &Path, text: &str, mode: u32) -> Result<(), String> {
    let write = || {
        // The default mode lets the member's user pass through.
        fs::create_dir_all(durable::parent(path))?;
        durable::sync_name(durable::parent(path))?;
        durable::write(path, text.as_bytes())?;
        fs::set_permissions(path, Permissions::from_mode(mode))?;
        File::open(path)?.sync_all()
    };
    write().map_err(|error| format!("cannot write {}: {error}", path.display()))
}

fn systemctl(arguments: &[&str]) -> Result<(), String> {
    let failed = |cause: String| {
        format!("`systemctl {}` failed: {cause}; install detcd.service, or use --root", arguments.join(" "))
    };
    match process::Command::new("systemctl").args(arguments).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(failed(status.to_string())),
        Err(error) => Err(failed(error.to_string())),
    }
}
