//! Runs the product's `detcd recover` on a stopped machine, which may fail meanwhile.

use super::Cluster;
use super::boot::Process;
use super::launch::DATA_DIR;
use crate::clock::SimClock;
use crate::disk::SimDisk;
use crate::saved_file::SavedFile;
use detcd_engine::cluster::start;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::{InitialCluster, Member, member_id};
use futures_util::future::LocalBoxFuture;
use madsim::time::sleep;
use server_sim::member::Deps;
use server_sim::member::recover::{Founding, Host, Outcome, Peer, Progress, Recovery, Target, default_bump};
use server_sim::url::Url;
use std::cell::Cell;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Command<'a> {
    /// Its output is the term and the index of the last entry, which sort as text.
    Check,
    Join,
    Quorum,
    Restore(&'a SavedFile),
}

/// When a command is killed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Interruption {
    /// Whether the operations are counted from the end of the successor's construction, or from its beginning.
    pub(crate) is_late: bool,
    pub(crate) operations: u64,
    pub(crate) loses_power: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Invocation<'a> {
    pub(crate) command: Command<'a>,
    pub(crate) is_forced: bool,
    /// The flags name only this member, as those of a founder do.
    pub(crate) omits_peers: bool,
    pub(crate) interruption: Option<Interruption>,
}

impl<'a> From<Command<'a>> for Invocation<'a> {
    fn from(command: Command<'a>) -> Self {
        Invocation { command, is_forced: false, omits_peers: false, interruption: None }
    }
}

struct SimHost<'a> {
    cluster: &'a Cluster,
    process: Process,
    disk: SimDisk,
    interruption: Cell<Option<Interruption>>,
    seeds: Cell<u64>,
}

impl Cluster {
    /// From now on, the checkers that assume one history ignore all machines.
    pub(crate) fn allow_recoveries(&self) {
        for place in 0..self.size() {
            let mut slot = self.slot(place);
            (slot.is_unchecked, slot.is_recoverable) = (true, true);
        }
    }

    /// Returns the command's result, or `None` if it was killed.
    pub(crate) async fn recover(
        &self,
        place: usize,
        invocation: Invocation<'_>,
    ) -> Option<Result<String, String>> {
        let (machine, interruption) = (self.machine(place), invocation.interruption);
        let (name, boot) = {
            let mut slot = self.slot(place);
            slot.boots += 1;
            (slot.name.clone(), slot.boots)
        };
        let transport = self.0.network.attach(place, self.machine_for(place, &name, boot));
        let seed = self.0.seed.stream(&format!("recover/{place}/{boot}")).any();
        let host = SimHost {
            cluster: self,
            process: Process { place, boot, clock: SimClock::start(1_000_000), transport, seed, frames: 0 },
            disk: machine.boot().staying_open(),
            interruption: Cell::new(interruption),
            seeds: Cell::new(seed),
        };
        let killed = async {
            while !machine.is_down() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let result = tokio::select! {
            biased;
            result = Box::pin(host.execute(invocation)) => Some(result.map_err(|error| error.to_string())),
            () = killed => None,
        };
        self.trace().event("operator", format_args!("`recover` on {name} ends with {result:?}"), &[]);
        self.0.network.detach(place);
        // What a command has reported as done must survive a power loss too.
        if interruption.is_none_or(|it| it.loses_power) {
            machine.lose_power()
        } else {
            machine.process_ends()
        }
        result
    }

    fn founder_at(&self, place: usize) -> &Member {
        let mut founders = self.0.initial.members.values();
        founders
            .find(|member| self.0.network.place_of(member) == Some(place))
            .expect("every machine is a founder")
    }
}

impl SimHost<'_> {
    async fn execute(&self, invocation: Invocation<'_>) -> Result<String, Box<dyn Error>> {
        let mut recovery = Recovery::open(self, self.target(invocation.omits_peers)).await?;
        recovery.is_forced = invocation.is_forced;
        match invocation.command {
            Command::Check => {
                let found = recovery.found().as_ref().map_err(ToString::to_string)?;
                Ok(format!("{:020} {:020}", found.term, found.index))
            }
            Command::Join => recovery.join(JOIN_TIMEOUT).await,
            Command::Quorum => recovery.quorum().await,
            Command::Restore(file) => {
                recovery.require_others_stopped().await?;
                self.restore(&recovery, file).await
            }
        }
    }

    async fn restore(&self, recovery: &Recovery<'_>, file: &SavedFile) -> Result<String, Box<dyn Error>> {
        let saved_members = Vec::from_iter(self.cluster.0.initial.members.values().cloned());
        let token = self.seed().to_string();
        let cluster = InitialCluster::new(&token, saved_members.iter().map(|it| it.peer_urls.clone()));
        let (mut contents, values) = file.paged_contents()?;
        let saved_revision = contents.revision();
        contents.bump(default_bump(recovery, saved_revision))?;
        let founding = Founding {
            description: "the backup".to_owned(),
            saved_members,
            saved_revision,
            me: member_id(&self.cluster.founder_at(self.process.place).peer_urls, &token),
            state: contents.into_state(&cluster)?,
            values: Some(&mut values.into_iter().map(Ok)),
            cluster,
        };
        recovery.restore(founding).await
    }

    fn target(&self, omits_peers: bool) -> Target {
        let (cluster, place) = (self.cluster, self.process.place);
        let config = cluster.config(place, cluster.id(place), cluster.0.initial.clone());
        let url = |place| Url::parse(&cluster.founder_at(place).peer_urls[0]).expect("it is valid");
        Target {
            engine: config.engine,
            data_dir: DATA_DIR.into(),
            wal_dir: None,
            wal_segment_bytes: config.wal_segment_bytes,
            peer_urls: cluster.founder_at(place).peer_urls.clone(),
            advertised_urls: vec![url(place)],
            other_urls: (0..cluster.size())
                .filter(|other| *other != place && !omits_peers)
                .map(url)
                .collect(),
        }
    }

    fn interrupt(&self, is_late: bool) {
        if let Some(interruption) = self.interruption.get().filter(|it| it.is_late == is_late) {
            self.interruption.set(None);
            self.cluster.machine(self.process.place).interrupt_after(interruption.operations);
        }
    }
}

impl Host for SimHost<'_> {
    fn deps(&self, _: Option<&Path>) -> Result<Deps, Box<dyn Error>> {
        Ok(self.cluster.deps(&self.process, Arc::new(self.disk.clone())))
    }

    fn listen(&self) -> Outcome<'_, (Deps, LocalBoxFuture<'_, ()>)> {
        Box::pin(async { Ok((self.deps(None)?, Box::pin(std::future::pending()) as _)) })
    }

    fn probe(&self, url: Url) -> LocalBoxFuture<'_, Peer> {
        Box::pin(async move {
            match self.cluster.ask(&self.process, Member::new(MemberId(0), vec![url.text], false)).await {
                start::Peer::Runs { cluster, .. } => Peer::Runs(cluster),
                start::Peer::Empty => Peer::Empty,
                _ => Peer::Down("no response".to_owned()),
            }
        })
    }

    fn registered_urls<'a>(&'a self, _: &'a InitialCluster) -> LocalBoxFuture<'a, Vec<String>> {
        Box::pin(async { self.target(false).peer_urls })
    }

    fn create_directories(&self) -> Result<(), String> {
        self.cluster.machine(self.process.place).create_dir(Path::new(DATA_DIR));
        self.interrupt(false);
        Ok(())
    }

    fn hand_over(&self, _: &Target) -> Result<(), String> {
        self.interrupt(true);
        Ok(())
    }

    fn print(&self, line: &str) {
        self.cluster.trace().event("operator", format_args!("reads: {line}"), &[]);
    }

    fn progress(&self, _: &'static str) -> Progress {
        Box::new(|_, _| {})
    }

    fn seed(&self) -> u64 {
        self.seeds.replace(self.seeds.get().wrapping_add(1))
    }
}
