//! A cluster of real processes. etcd and detcd are started with the same flags.

use crate::client::Client;
use crate::process::free_port;
use detcd::pb;
use std::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::{Child, Command};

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

struct Member {
    port: u16,
    /// Those that `snapshot restore` takes too.
    identity: Vec<String>,
    peer_url: String,
    process: Option<Child>,
}

pub(super) struct Cluster {
    program: PathBuf,
    log: PathBuf,
    members: Vec<Member>,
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
    pub(super) fn new(program: &Path, dir: &Path, name: &str, size: usize) -> std::io::Result<Cluster> {
        let peer_url = |_| Ok(format!("http://127.0.0.1:{}", free_port()?));
        let peer_urls = (0..size).map(peer_url).collect::<std::io::Result<Vec<String>>>()?;
        let all: Vec<String> = peer_urls.iter().enumerate().map(|(n, url)| format!("m{n}={url}")).collect();
        let member = |(n, peer_url)| {
            let identity = vec![
                format!("--name=m{n}"),
                format!("--data-dir={}/{name}{n}", dir.display()),
                format!("--initial-cluster={}", all.join(",")),
                format!("--initial-advertise-peer-urls={peer_url}"),
            ];
            Ok(Member { port: free_port()?, identity, peer_url, process: None })
        };
        let members = peer_urls.into_iter().enumerate().map(member).collect::<std::io::Result<_>>()?;
        Ok(Cluster { program: program.to_owned(), log: dir.join(format!("{name}.log")), members })
    }

    pub(super) fn is(&self, program: &Path) -> bool {
        self.program == program
    }

    pub(super) fn ports(&self) -> Vec<u16> {
        self.members.iter().map(|member| member.port).collect()
    }

    pub(super) async fn restore(&self, tool: &Path, arguments: &[&str], backup: &Path) -> Result<(), String> {
        for member in &self.members {
            execute(Command::new(tool).args(arguments).arg(backup).args(&member.identity)).await?;
        }
        Ok(())
    }

    /// Starts the members that are not running.
    pub(super) fn start(&mut self) -> std::io::Result<()> {
        for Member { port, identity, peer_url, process } in
            self.members.iter_mut().filter(|member| member.process.is_none())
        {
            let mut command = Command::new(&self.program);
            command
                .env_clear()
                .args(identity)
                .arg(format!("--listen-peer-urls={peer_url}"))
                .arg("--bcrypt-cost=4");
            command.args(
                ["listen", "advertise"].map(|flag| format!("--{flag}-client-urls=http://127.0.0.1:{port}")),
            );
            let log = File::options().create(true).append(true).open(&self.log)?;
            *process = Some(command.stdout(log.try_clone()?).stderr(log).kill_on_drop(true).spawn()?);
        }
        Ok(())
    }

    /// Kills the leader, and restarts it after the others have elected a new one.
    pub(super) async fn replace_leader(&mut self) -> Result<(), String> {
        for index in 0..self.members.len() {
            let status: pb::StatusResponse =
                self.client(index).await.ask("Status", &pb::StatusRequest {}).await?;
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                let mut leader = self.members[index].process.take().expect("it responded");
                leader.kill().await.map_err(|error| error.to_string())?;
                self.client((index + 1) % self.members.len()).await;
                break;
            }
        }
        self.start().map_err(|error| error.to_string())
    }

    /// Waits until the member serves. The client is `root` if auth is enabled.
    pub(super) async fn client(&self, index: usize) -> Client {
        loop {
            if let Ok(Some(client)) =
                tokio::time::timeout(Duration::from_secs(2), connect(self.members[index].port)).await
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
    let read = pb::RangeRequest { key: "a".into(), count_only: true, ..Default::default() };
    client.ask::<pb::RangeResponse>("Range", &read).await.ok().map(|_| client)
}

pub(super) async fn log_in(client: &Client, name: &str, password: &str) -> Result<String, String> {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    Ok(client.ask::<pb::AuthenticateResponse>("Authenticate", &request).await?.token)
}
