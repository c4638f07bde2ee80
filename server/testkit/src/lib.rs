//! Members as an operator runs them: processes of the built binary on ports and directories of their own, killed when
//! the test ends, however it ends.
//!
//! Nothing here sleeps for a time that is hoped to be enough: `eventually` asks again until a deadline, and says what
//! it waited for.

#![allow(missing_docs, clippy::unwrap_used, reason = "test support fails by panicking")]

pub mod certificates;
mod cluster;
pub mod dns_server;
pub mod load;
#[doc(hidden)]
pub mod network;
mod output;
mod ports;
pub mod raw;

pub use ports::free_port;
pub use {
    cluster::Cluster,
    output::{output, output_of},
};

use detcd_member::pb;
use detcd_member::pb::kv_client::KvClient;
use detcd_member::peer::pb::peer_client::PeerClient;
use detcd_member::peer::pb::{InspectRequest, InspectResponse};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use tonic::transport::{Channel, Endpoint};

/// How long anything may take before a test gives up: far more than it takes on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// Between two questions of `eventually`.
const ASK_AGAIN: Duration = Duration::from_millis(30);

/// Asks until there is an answer.
pub async fn eventually<T, F: Future<Output = Option<T>>>(what: &str, mut ask: impl FnMut() -> F) -> T {
    let since = Instant::now();
    loop {
        if let Some(answer) = ask().await {
            return answer;
        }
        assert!(since.elapsed() < PATIENCE, "waited {PATIENCE:?} in vain for: {what}");
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// The `detcd` binary that Cargo built for the running integration test.
fn binary() -> PathBuf {
    // Cargo sets the variable only for tests of the `detcd` package, and only if it runs them. It puts the
    // binary in the profile's directory, and tests at a depth below it that depends on Cargo's version.
    let built = || {
        let test = std::env::current_exe().unwrap();
        let mut candidates = test.ancestors().skip(1).map(|directory| directory.join("detcd"));
        let found = candidates.find(|candidate| candidate.is_file());
        found.unwrap_or_else(|| panic!("no detcd binary above {}; run `cargo test --no-run`", test.display()))
    };
    std::env::var_os("CARGO_BIN_EXE_detcd").map_or_else(built, PathBuf::from)
}

/// The binary, with an environment that says nothing.
pub fn detcd() -> Command {
    without_etcd_variables(&binary())
}

fn without_etcd_variables(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("ETCD_") {
            command.env_remove(name);
        }
    }
    command
}

/// One member: its flags, its directory, and its process while it runs.
pub struct Process {
    pub name: String,
    pub client_url: String,
    pub peer_url: String,
    pub data_dir: PathBuf,
    log: PathBuf,
    pub flags: Vec<String>,
    variables: Vec<(String, String)>,
    child: Option<Child>,
}

impl Process {
    /// Starts it (again).
    pub fn start(&mut self) {
        self.spawn(detcd());
    }

    /// Starts `program` instead of the binary that Cargo built.
    pub fn start_program(&mut self, program: &Path) {
        // The member runs in another directory.
        let found = program.canonicalize().ok().filter(|_| program.components().count() > 1);
        self.spawn(without_etcd_variables(found.as_deref().unwrap_or(program)));
    }

    /// Starts it from a shell that runs `script` first.
    pub fn start_after(&mut self, script: &str) {
        let mut shell = Command::new("sh");
        shell.env_clear().args(["-c", &format!("{script} && exec \"$@\""), "sh"]).arg(binary());
        self.spawn(shell);
    }

    fn spawn(&mut self, mut command: Command) {
        assert!(self.child.is_none(), "{} runs already", self.name);
        let log = File::options().append(true).create(true).open(&self.log).unwrap();
        command
            .args(&self.flags)
            .envs(self.variables.clone())
            .current_dir(self.log.parent().expect("a log is in a directory"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        let spawned = command.spawn();
        self.child = Some(spawned.unwrap_or_else(|error| panic!("{:?}: {error}", command.get_program())));
    }

    /// As `kill -9`.
    pub fn kill(&mut self) {
        let mut child = self.child.take().expect("it runs");
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// As `kill`.
    pub fn ask_to_stop(&self) {
        self.signal(Signal::TERM);
    }

    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(self.child.as_ref().expect("it runs"));
        kill_process(pid, signal).unwrap();
    }

    /// Waits until the process has ended on its own.
    pub async fn ended(&mut self) -> ExitStatus {
        let child = self.child.as_mut().expect("it runs");
        let mut status = None;
        eventually("the process to end", || {
            status = child.try_wait().unwrap();
            std::future::ready(status)
        })
        .await;
        self.child = None;
        status.expect("it has ended")
    }

    /// Its resident memory that is not backed by a file. Linux only.
    pub fn anonymous_bytes(&self) -> u64 {
        let line = self.proc_field("status", "RssAnon:");
        let kilobytes = line.strip_suffix(" kB").expect("in kB");
        kilobytes.parse::<u64>().unwrap() * 1024
    }

    /// The bytes that it has read from storage devices, which excludes page cache hits. Linux only.
    pub fn disk_read_bytes(&self) -> u64 {
        self.proc_field("io", "read_bytes:").parse().unwrap()
    }

    fn proc_field(&self, file: &str, name: &str) -> String {
        let pid = self.child.as_ref().expect("it runs").id();
        let text = std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap();
        let value = text.lines().find_map(|line| line.strip_prefix(name));
        // Linux omits the memory fields of a process that has exited.
        value.unwrap_or_else(|| panic!("{} has exited", self.name)).trim().to_owned()
    }

    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Whether the process has ended, or was never started. Unlike `ended`, it does not wait.
    #[doc(hidden)]
    pub fn has_ended(&mut self) -> bool {
        self.child.take_if(|child| child.try_wait().unwrap().is_some());
        self.child.is_none()
    }

    /// The port of `client_url`.
    #[doc(hidden)]
    pub fn client_port(&self) -> u16 {
        self.client_url.rsplit(':').next().unwrap().parse().unwrap()
    }

    /// The last lines of its log.
    #[doc(hidden)]
    pub fn log_end(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(30)..].join("\n")
    }

    /// Everything it has logged.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Waits until its log has this: what happened may be seen before it is told.
    pub async fn has_logged(&self, text: &str) {
        eventually(&format!("{} to log {text:?}", self.name), || async {
            self.log().contains(text).then_some(())
        })
        .await;
    }

    /// Another flag from the next start on.
    pub fn add_flag(&mut self, flag: &str) {
        self.flags.push(flag.to_owned());
    }

    /// A variable of its environment from the next start on.
    pub fn set_variable(&mut self, name: &str, value: impl ToString) {
        self.variables.push((name.to_owned(), value.to_string()));
    }

    /// Its URLs for peers with TLS, its own and those of the others, from the next start on.
    pub fn encrypt_peers(&mut self) {
        for flag in &mut self.flags {
            if ["--listen-peer", "--initial-"].iter().any(|beginning| flag.starts_with(beginning)) {
                *flag = flag.replace("http:", "https:");
            }
        }
    }

    /// Without the flags that begin so, from the next start on.
    pub fn remove_flags(&mut self, beginning: &str) {
        self.flags.retain(|flag| !flag.starts_with(beginning));
    }

    pub fn channel(&self) -> Channel {
        channel(&self.client_url)
    }

    pub fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel()).max_decoding_message_size(usize::MAX)
    }

    /// What the member shows of its state; `None` where it does not answer.
    pub async fn inspect(&self) -> Option<InspectResponse> {
        let mut peer = PeerClient::new(channel(&self.peer_url));
        Some(peer.inspect(InspectRequest {}).await.ok()?.into_inner())
    }

    /// Its status; `None` where it does not answer.
    pub async fn status(&self) -> Option<pb::StatusResponse> {
        let mut client = pb::maintenance_client::MaintenanceClient::new(self.channel());
        Some(client.status(pb::StatusRequest {}).await.ok()?.into_inner())
    }

    /// The revision that it has come to.
    pub async fn revision(&self) -> i64 {
        self.status().await.unwrap().header.unwrap().revision
    }

    /// Its anonymous memory, in kB.
    pub fn anon_kb(&self) -> u64 {
        self.anonymous_bytes() / 1024
    }

    /// Waits until it serves clients.
    pub async fn ready(&self) {
        eventually(&format!("{} to serve", self.name), || self.status()).await;
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may have ended by itself.
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            eprintln!("--- the end of {}'s log\n{}\n---", self.name, self.log_end());
        }
    }
}

/// A channel that connects when it is used, and gives a call up before a test would.
pub fn channel(url: &str) -> Channel {
    let endpoint = Endpoint::from_shared(url.to_owned()).unwrap();
    endpoint.connect_timeout(Duration::from_secs(1)).timeout(Duration::from_secs(10)).connect_lazy()
}

/// A put of these.
pub fn put(key: impl Into<bytes::Bytes>, value: impl Into<bytes::Bytes>) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() }
}

/// A serializable range over a prefix.
pub fn local_range(prefix: &str) -> pb::RangeRequest {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().expect("a prefix") += 1;
    pb::RangeRequest {
        key: prefix.to_owned().into(),
        range_end: end.into(),
        serializable: true,
        ..Default::default()
    }
}
