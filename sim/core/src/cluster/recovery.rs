//! Runs the offline commands that change a stopped machine's data, and may interrupt them.

use super::Cluster;
use super::boot::Process;
use super::launch::DATA_DIR;
use crate::clock::SimClock;
use crate::disk::SimDisk;
use crate::saved_file::SavedFile;
use detcd_engine::cluster::start;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::{InitialCluster, Member, member_id};
use detcd_engine::probe;
use futures_util::future::LocalBoxFuture;
use madsim::time::sleep;
use server_sim::disk::{Disk, downgrade};
use server_sim::member::bootstrap::examine;
use server_sim::member::recover::{
    Founding, Host, Outcome, Peer, Progress, Recovery, Target, default_bump, swap, unfinished,
};
use server_sim::member::{Deps, found_paged};
use server_sim::url::Url;
use std::cell::Cell;
use std::error::Error;
use std::future::pending;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Command<'a> {
    /// Outputs the term and index of the last entry, zero-padded so that they sort as text.
    Check,
    Join,
    Quorum,
    Restore(&'a SavedFile),
    /// `detcd restore`, with the token of the new cluster.
    RestoreMember(&'a SavedFile, &'a str),
    /// `detcd convert`, to this format.
    Convert(u32),
    /// The steps that a member with `--auto-rejoin` takes before it starts.
    Rejoin,
}

/// Describes when and how a command is killed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Interruption {
    /// Whether `operations` counts from the completion of the new directory, instead of from its creation.
    pub(crate) is_late: bool,
    pub(crate) operations: u64,
    pub(crate) loses_power: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Invocation<'a> {
    pub(crate) command: Command<'a>,
    pub(crate) is_forced: bool,
    /// Whether the flags list only this member, as for the first member of a cluster.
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
    /// Marks all machines as recoverable, so that the checkers that assume a single history ignore them.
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
        // A result that the command has reported must also survive a power loss.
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
        let open = async || {
            let mut recovery = Recovery::open(self, self.target(invocation.omits_peers)).await?;
            recovery.is_forced = invocation.is_forced;
            Ok::<_, Box<dyn Error>>(recovery)
        };
        match invocation.command {
            Command::Check => {
                let recovery = open().await?;
                let found = recovery.found().as_ref().map_err(ToString::to_string)?;
                Ok(format!("{:020} {:020}", found.term, found.index))
            }
            Command::Join => open().await?.join(JOIN_TIMEOUT).await,
            Command::Quorum => open().await?.quorum().await,
            Command::RestoreMember(file, token) => {
                self.restore_member(file, token).await.map(|()| String::new())
            }
            Command::Convert(format) => self.convert(format).await.map(|()| String::new()),
            Command::Rejoin => self.rejoin().await.map(|()| String::new()),
            Command::Restore(file) => {
                let recovery = open().await?;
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

    async fn restore_member(&self, file: &SavedFile, token: &str) -> Result<(), Box<dyn Error>> {
        let (place, dir) = (self.process.place, Path::new(DATA_DIR));
        // The command rejects a non-empty directory, which the operator treats as success.
        let names = self.cluster.machine(place).names(dir);
        if !names.is_empty() && !names.iter().any(|name| name == unfinished::MARKER) {
            return Ok(self.disk.sync_dir(dir).await?);
        }
        let urls = self.cluster.0.initial.members.values().map(|member| member.peer_urls.clone());
        let me = member_id(&self.cluster.founder_at(place).peer_urls, token);
        let config = self.cluster.config(place, me, InitialCluster::new(token, urls));
        let (contents, values) = file.paged_contents()?;
        let state = contents.into_state(&config.initial_cluster)?;
        self.create_directories()?;
        let create = async || {
            let (values, disk) = (&mut values.into_iter().map(Ok), Arc::new(self.disk.clone()));
            found_paged(config, (state, values), disk, self.seed()).await?;
            self.interrupt(true);
            Ok(())
        };
        unfinished::restore(&self.disk, dir, create).await
    }

    async fn convert(&self, format: u32) -> Result<(), Box<dyn Error>> {
        let (disk, dir) = (&self.deps(None)?.disk, Path::new(DATA_DIR));
        [false, true].into_iter().for_each(|is_late| self.interrupt(is_late));
        let converted = match format {
            1 => downgrade::to_format_1(disk, dir, &|_, _| {}).await,
            2 => downgrade::to_format_2(disk, dir, &|_, _| {}).await,
            3 => downgrade::to_format_3(disk, dir).await,
            _ => downgrade::to_format_4(disk, dir).await,
        };
        Ok(converted?)
    }

    /// Runs the `--auto-rejoin` steps. Does nothing unless the directory belongs to a removed member.
    async fn rejoin(&self) -> Result<(), Box<dyn Error>> {
        let (dir, process) = (Path::new(DATA_DIR), &self.process);
        swap::prepare_start(&self.disk, dir).await.map_err(|error| error.to_string())?;
        let Some(directory @ start::Directory::Removed(_)) = examine(&self.disk, dir).await? else {
            return Ok(self.disk.sync_dir(dir).await?);
        };
        let (bootstrap, deps) = (self.cluster.bootstrap(process), self.deps(None)?);
        let found = bootstrap.find_place(directory, &deps, |peer| self.cluster.ask(process, peer), pending());
        let place =
            found.await.map_err(|refusal| format!("{refusal:?}"))?.ok_or("the directory has changed")?;
        probe!("rejoin_swapped_a_directory");
        swap::rejoin(self, &self.target(false), (place.cluster, place.me)).await.map(drop)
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
        Box::pin(async { Ok((self.deps(None)?, Box::pin(pending()) as _)) })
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
