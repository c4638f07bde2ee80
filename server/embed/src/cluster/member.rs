//! One member of an embedded cluster, across its restarts.

use super::Error;
use super::ports::{CAN_LISTEN_WHILE_RESERVED, Reserved};
use super::thread::{MemberThread, Phase};
use crate::lifecycle::read_config_file;
use detcd_flags::{Invocation, Settings};
use detcd_member::config::ServerConfig;
use detcd_member::handle::MemberHandle;
use detcd_member::url::Place;
use std::fmt;
use std::path::Path;

/// A member of a [`Cluster`](super::Cluster).
#[non_exhaustive]
pub struct Member {
    thread: Option<MemberThread>,
    flags: Vec<String>,
    config: ServerConfig,
    ports: Vec<Reserved>,
}

impl Member {
    /// Its `--name`: `m1`, `m2` and so on.
    pub fn name(&self) -> &str {
        &self.config.name
    }

    /// The URL for clients, such as `http://127.0.0.1:40123`.
    pub fn client_url(&self) -> &str {
        &self.config.advertise_client_urls[0].text
    }

    /// The URL for other members.
    pub fn peer_url(&self) -> &str {
        &self.config.initial_advertise_peer_urls[0].text
    }

    /// Its data directory.
    pub fn data_dir(&self) -> &Path {
        &self.config.data_dir
    }

    /// `false` once it has been stopped, has been removed from the cluster, or has failed.
    pub fn is_running(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !matches!(thread.phase(), Phase::Ended(_)))
    }

    /// Validates the flags. The member is not started.
    pub(super) fn new(flags: Vec<String>, ports: Vec<Reserved>) -> Result<Member, Error> {
        let config = parse(&flags)?.server;
        let advertised = [&config.advertise_client_urls, &config.initial_advertise_peer_urls];
        let is_unusable = |place: &Place| matches!(place, Place::Tcp { port: 0, .. });
        if advertised.iter().any(|urls| urls.first().is_none_or(|url| is_unusable(&url.place))) {
            return Err(Error::new(
                "an advertised URL is missing or has port 0; omit the URL flags to use free ports",
            ));
        }
        Ok(Member { thread: None, flags, config, ports })
    }

    pub(super) fn settings(&self) -> Result<Settings, Error> {
        parse(&self.flags)
    }

    pub(super) fn spawn(&mut self) -> Result<(), Error> {
        assert!(self.thread.is_none(), "a member is stopped before it is started again");
        if !CAN_LISTEN_WHILE_RESERVED {
            self.ports.clear();
        }
        self.thread = Some(MemberThread::spawn(self.settings()?).map_err(|error| self.error(error))?);
        Ok(())
    }

    /// Waits until it listens or, with `until_ready`, serves clients.
    pub(super) async fn wait(&mut self, until_ready: bool) -> Result<(), Error> {
        let thread = self.thread.as_mut().expect("the member was spawned");
        let is_reached = |phase: &Phase| match phase {
            Phase::Starting => false,
            Phase::Listening => !until_ready,
            Phase::Ready(_) | Phase::Ended(_) => true,
        };
        let Phase::Ended(ended) = thread.wait_for(is_reached).await else { return Ok(()) };
        self.thread = None;
        Err(self.error(ended.err().unwrap_or_else(|| "it has been removed from the cluster".to_owned())))
    }

    pub(super) async fn stop(&mut self) -> Result<(), Error> {
        let Some(thread) = &mut self.thread else { return Ok(()) };
        thread.request_stop();
        let phase = thread.wait_for(|phase| matches!(phase, Phase::Ended(_))).await;
        self.thread = None;
        match phase {
            Phase::Ended(Err(error)) => Err(self.error(error)),
            _ => Ok(()),
        }
    }

    /// Its handle, while it serves clients.
    pub(super) fn handle(&self) -> Option<MemberHandle> {
        match self.thread.as_ref()?.phase() {
            Phase::Ready(handle) => Some(*handle),
            _ => None,
        }
    }

    pub(super) fn term_as_leader(&self) -> Option<u64> {
        let handle = self.handle()?;
        let status = handle.status();
        (status.leader == Some(handle.member_id())).then_some(status.term)
    }

    pub(super) fn error(&self, cause: impl fmt::Display) -> Error {
        Error::of(format_args!("member {}", self.name()), cause)
    }
}

/// Omits the flags, which may contain a password.
impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut member = f.debug_struct("Member");
        member.field("name", &self.name()).field("client_url", &self.client_url());
        member.field("is_running", &self.is_running()).finish_non_exhaustive()
    }
}

/// The environment belongs to the host program, so `ETCD_*` variables are not read.
fn parse(flags: &[String]) -> Result<Settings, Error> {
    match detcd_flags::parse(flags.to_vec(), [], read_config_file) {
        Ok(Invocation::Run(settings)) => Ok(*settings),
        Ok(_) => Err(Error::new(
            "--help, --version, --check-config and --print-config do not start a member; remove them",
        )),
        Err(refusal) => Err(Error::new(refusal.to_string())),
    }
}
