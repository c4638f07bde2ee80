//! A cluster of real processes. etcd and detcd are started with the same flags.

use crate::client::Client;
use detcd::pb;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Command;

/// The password of `root`, and the first one of other users.
pub(super) const PASSWORD: &str = "first";

pub(super) struct Programs {
    pub(super) detcd: PathBuf,
    pub(super) etcd: PathBuf,
    pub(super) etcdutl: PathBuf,
    pub(super) old_etcd: Option<PathBuf>,
}

impl fmt::Display for Programs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Programs { detcd, etcd, etcdutl, old_etcd } = self;
        write!(f, "--detcd {} --etcd {} --etcdutl {}", detcd.display(), etcd.display(), etcdutl.display())?;
        old_etcd.iter().try_for_each(|old_etcd| write!(f, " --old-etcd {}", old_etcd.display()))
    }
}

/// The flags of a member that `snapshot restore` takes too.
const IDENTITY: [&str; 4] =
    ["--name=", "--data-dir=", "--initial-cluster=", "--initial-advertise-peer-urls="];

pub(super) struct Cluster {
    program: PathBuf,
    processes: detcd_testkit::Cluster,
}

/// Runs a program to its end.
pub(super) async fn execute(command: &mut Command) -> Result<(), String> {
    let output = command.env_clear().output().await.map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr)))
    }
}

impl Cluster {
    /// Its files stay in `dir`, for the report of a failure.
    pub(super) fn new(program: &Path, dir: &Path, size: usize) -> std::io::Result<Cluster> {
        std::fs::create_dir_all(dir)?;
        let mut processes = detcd_testkit::Cluster::in_dir(dir, size, &["--bcrypt-cost=4"]);
        processes.keep_files();
        Ok(Cluster { program: program.to_owned(), processes })
    }

    pub(super) fn is(&self, program: &Path) -> bool {
        self.program == program
    }

    pub(super) fn ports(&self) -> Vec<u16> {
        self.processes.members.iter().map(|member| member.client_port()).collect()
    }

    pub(super) async fn restore(&self, tool: &Path, arguments: &[&str], backup: &Path) -> Result<(), String> {
        for member in &self.processes.members {
            let identity =
                member.flags.iter().filter(|flag| IDENTITY.iter().any(|name| flag.starts_with(name)));
            execute(Command::new(tool).args(arguments).arg(backup).args(identity)).await?;
        }
        Ok(())
    }

    /// Starts the members that are not running.
    pub(super) fn start(&mut self) {
        for member in self.processes.members.iter_mut().filter(|member| !member.is_running()) {
            member.start_program(&self.program);
        }
    }

    /// Kills the leader, and restarts it after the others have elected a new one.
    pub(super) async fn replace_leader(&mut self) -> Result<(), String> {
        let size = self.processes.members.len();
        for index in 0..size {
            let status: pb::StatusResponse =
                self.client(index).await.ask("Status", &pb::StatusRequest {}).await?;
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                self.processes.members[index].kill();
                self.client((index + 1) % size).await;
                break;
            }
        }
        self.start();
        Ok(())
    }

    /// Waits until the member serves. The client is `root` if auth is enabled.
    pub(super) async fn client(&self, index: usize) -> Client {
        loop {
            if let Ok(Some(client)) =
                tokio::time::timeout(Duration::from_secs(2), connect(self.ports()[index])).await
            {
                return client;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

pub(super) async fn connect(port: u16) -> Option<Client> {
    let mut client = Client::connect(port).await.ok()?;
    if let Ok(token) = log_in(&client, "root", PASSWORD).await {
        client = client.with_token(&token);
    }
    // No history writes this key. A read of a leased key would release its lease from the target's standby.
    let read = pb::RangeRequest { key: "ready".into(), count_only: true, ..Default::default() };
    client.ask::<pb::RangeResponse>("Range", &read).await.ok().map(|_| client)
}

pub(super) async fn log_in(client: &Client, name: &str, password: &str) -> Result<String, String> {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    Ok(client.ask::<pb::AuthenticateResponse>("Authenticate", &request).await?.token)
}
