//! A single member of either server, which can be stopped and restarted with the same data and ports.

use crate::catalog::Rpc;
use crate::client::Client;
use crate::script::Stop;
use crate::symbols::Known;
use detcd_testkit::{Cluster, PATIENCE, Process};
use prost_reflect::DynamicMessage;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const STORAGE_VERSION: &str = "3.7.0";

/// `--max-learners`.
pub(crate) const LEARNERS_MAX: usize = 3;

pub(crate) struct Server {
    program: PathBuf,
    cluster: Cluster,
}

impl Server {
    /// Its files are in a new directory below `parent` until it is dropped.
    pub(crate) fn new(program: &Path, parent: &Path) -> Server {
        let flags = [&format!("--max-learners={LEARNERS_MAX}"), "--log-level=warn"];
        Server { program: program.to_owned(), cluster: Cluster::in_dir(parent, 1, &flags) }
    }

    fn member(&mut self) -> &mut Process {
        &mut self.cluster.members[0]
    }

    /// Waits until it serves, and returns a connection, its member ID and its revision.
    pub(crate) async fn start(&mut self) -> Result<(Client, Known), String> {
        self.cluster.members[0].start_program(&self.program);
        let deadline = Instant::now() + PATIENCE;
        while !self.member().has_ended() && Instant::now() < deadline {
            if let Some(served) = self.serves().await {
                return Ok(served);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(self.failure("does not serve"))
    }

    /// `Some` once it leads, reports its final storage version, and serves a linearizable read.
    async fn serves(&self) -> Option<(Client, Known)> {
        let client = Client::connect(self.cluster.members[0].client_port()).await.ok()?;
        let status = Rpc::named("Status").expect("etcd has it");
        let answer = client.call(&status, &DynamicMessage::new(status.input())).await.ok()?;
        let member =
            answer.get_field_by_name("leader").and_then(|leader| leader.as_u64()).filter(|id| *id != 0)?;
        // A new etcd now and then says 3.5.0 for its first seconds, until it has written the version down.
        answer
            .get_field_by_name("storageVersion")
            .filter(|version| version.as_str() == Some(STORAGE_VERSION))?;
        let range = Rpc::named("Range").expect("etcd has it");
        let any = DynamicMessage::parse_text_format(range.input(), "key:\"a\"").expect("a Range");
        let answer = client.call(&range, &any).await.ok()?;
        Some((client, Known { revision: revision_of(&answer), members: vec![member], ..Known::default() }))
    }

    /// Clients stay connected meanwhile, so a graceful stop has to disconnect them.
    pub(crate) async fn stop(&mut self, how: Stop) -> Result<(), String> {
        match how {
            Stop::Kill => self.member().kill(),
            Stop::Term => self.member().ask_to_stop(),
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        while !self.member().has_ended() {
            if Instant::now() > deadline {
                return Err(self.failure("does not stop"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn failure(&self, problem: &str) -> String {
        format!("{} {problem}; its log ends:\n{}", self.program.display(), self.cluster.members[0].log_end())
    }
}

/// The revision in an answer's header; 0 where there is none.
pub(crate) fn revision_of(answer: &DynamicMessage) -> i64 {
    let header = answer.get_field_by_name("header");
    let revision =
        header.as_ref().and_then(|header| header.as_message()?.get_field_by_name("revision")?.as_i64());
    revision.unwrap_or(0)
}
