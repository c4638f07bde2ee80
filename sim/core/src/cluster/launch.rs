//! Starts a member from its flags and directory, like `server/embed/src/startup.rs`. The production code
//! makes the decisions.

use super::Cluster;
use super::accidents::Accident;
use super::boot::Process;
use super::supervise::End;
use crate::check::Promise;
use crate::check::raft::{CheckedTransport, Directory as Seen};
use crate::check::replicas_agree::{CopyObserver, MemberObserver};
use detcd_engine::cluster::start::{self, Directory, Flags, Peer, Start};
use detcd_engine::config::Config;
use detcd_engine::ids::{Incarnation, MemberId};
use detcd_engine::membership::{self, InitialCluster};
use detcd_engine::probe;
use detcd_engine::replacement::final_urls;
use detcd_engine::simulation::memory;
use madsim::time::timeout;
use server_sim::callers::{Callers, PlainPasswords, Proof, TOKEN_TTL_SECS};
use server_sim::disk::{Disk, DiskError};
use server_sim::member::bootstrap::{Bootstrap, Place, examine};
use server_sim::member::recover::swap::prepare_start;
use server_sim::member::{Deps, Member, MemberConfig, Options, StartError};
use server_sim::peer::Transport;
use server_sim::readers::OnTheSpot;
use server_sim::wire;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

pub(super) const DATA_DIR: &str = "/data";
const UNLISTED_URL: &str = "http://10.255.0.1:2380";
/// The timeout for fetching a peer's member list.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

impl Cluster {
    pub(super) async fn launch(&self, process: &Process, disk: Arc<dyn Disk>) -> Result<Member, End> {
        let (place, bootstrap) = (process.place, self.bootstrap(process));
        let deps = self.deps(process, self.restore(process, disk).await?);
        let metrics = deps.metrics.clone();
        let started = self.start_member(process, &bootstrap, deps).await;
        let member = started.inspect_err(|_| self.slot(place).spare_metrics = Some(metrics))?;
        let handle = member.handle();
        let replayed = Directory::Replayed(handle.member_id(), member.membership());
        if let Some(Start::Refuse(refusal)) = start::decide(&bootstrap.flags, replayed, &[]) {
            probe!("other_members_directory_refused");
            member.stop().await;
            return Err(End::Refused(refusal));
        }
        self.update_up(place, process.boot, |up| up.member = Some(handle.on_behalf_of(Proof::OfTheProcess)));
        Ok(member)
    }

    pub(super) async fn may_return(&self, process: &Process, me: MemberId) -> bool {
        self.bootstrap(process).may_return(me, |peer| self.ask(process, peer)).await
    }

    /// Whether starting this stopped machine would find an empty directory and bootstrap a member.
    pub(crate) async fn would_bootstrap(&self, place: usize) -> bool {
        let (machine, dir) = (self.machine(place), Path::new(DATA_DIR));
        let disk = machine.boot();
        let is_empty = prepare_start(&disk, dir).await.is_ok()
            && examine(&disk, dir).await.is_ok_and(|it| it == Some(Directory::Empty));
        machine.process_ends();
        is_empty
    }

    async fn start_member(
        &self,
        process: &Process,
        bootstrap: &Bootstrap,
        deps: Deps,
    ) -> Result<Member, End> {
        let Process { place, boot, seed, .. } = *process;
        let options = self.options(place);
        if self.slot(place).is_recoverable {
            prepare_start(&*deps.disk, Path::new(DATA_DIR))
                .await
                .map_err(|it| End::Unprepared(it.to_string()))?;
        }
        while let Some(directory) =
            examine(&*deps.disk, Path::new(DATA_DIR)).await.map_err(StartError::from)?
        {
            let used =
                Some(self.id(place)).filter(|id| self.agreement().raft().recorded_incarnation(*id).is_some());
            let announce = async {
                self.update_up(place, boot, |up| up.is_announcing = true);
                std::future::pending().await
            };
            let found =
                bootstrap.find_place(directory, &deps, |peer| self.ask(process, peer), announce).await;
            self.update_up(place, boot, |up| up.is_announcing = false);
            let Some(Place { cluster, me, is_founder, is_granted }) = found.map_err(End::Refused)? else {
                continue;
            };
            let is_reused = is_granted && used == Some(me) && self.agreement().raft().waiver().is_none();
            assert!(
                !is_reused,
                "{}",
                Promise::Imposters.broken(format!("member {me} rejoined under its old ID"))
            );
            if directory != Directory::Empty {
                probe!("replaced_directory_set_aside");
                set_aside(&*deps.disk).await.map_err(StartError::from)?;
            }
            let (config, deps) = (self.config(place, me, cluster), self.checked(process, me, deps));
            let started = match is_founder {
                true => options.start(config, deps, seed).await,
                false => options.join(config, deps, seed).await,
            };
            return Ok(started?);
        }
        let me = self.id(place);
        let MemberConfig { engine, data_dir, wal_segment_bytes, .. } =
            self.config(place, me, self.0.initial.clone());
        Ok(options
            .restart(engine, data_dir, wal_segment_bytes, self.checked(process, me, deps), seed)
            .await?)
    }

    /// Runs `detcd restore` first, on a machine that is to be restored. Returns the disk for the server.
    async fn restore(&self, process: &Process, disk: Arc<dyn Disk>) -> Result<Arc<dyn Disk>, StartError> {
        let place = process.place;
        let Some(restoration) = self.0.restoration.as_ref().filter(|all| place < all.machines) else {
            return Ok(disk);
        };
        restoration
            .found(self.config(place, self.id(place), self.0.initial.clone()), disk, !process.seed)
            .await?;
        Ok(Arc::new(self.machine(place).next_process()))
    }

    /// Builds a machine's bootstrap flags. The operator keeps them in sync with its registered peer URLs.
    pub(super) fn bootstrap(&self, process: &Process) -> Bootstrap {
        let (place, initial) = (process.place, &self.0.initial);
        let mut founders = initial.members.values();
        let founder = founders.find(|member| self.0.network.place_of(member) == Some(place));
        let peer_urls = match (self.registered_at(place), founder) {
            (Some(member), _) => final_urls(&member),
            (None, Some(founder)) => founder.peer_urls.clone(),
            (None, None) => vec![UNLISTED_URL.to_owned()],
        };
        // An initial member's flags omit the members that were added on spare machines.
        let is_named = |other: usize| founder.is_none() || other < initial.members.len();
        let mut peers = process.transport.configured_peers();
        peers.retain(|peer| self.0.network.place_of(peer).is_some_and(is_named));
        let flags = Flags {
            name: machine_name(place),
            founds: founder.filter(|it| it.peer_urls == peer_urls).map(|it| (initial.clone(), it.id)),
            peer_urls,
            is_strict: self.0.rejoins || self.0.restoration.is_some(),
            rejoins: self.0.rejoins,
            is_survivor: false,
        };
        Bootstrap {
            flags,
            peers,
            data_dir: DATA_DIR.into(),
            request_timeout_ms: self.0.knobs[place].request_timeout_ms,
            nonce: process.seed,
        }
    }

    /// Fetches a peer's member list, like `GET /members`.
    pub(super) async fn ask(&self, process: &Process, peer: membership::Member) -> Peer {
        let respond = async |place: usize| {
            let Some(member) = self.member(place) else {
                let is_empty = self.slot(place).up.as_ref().is_some_and(|up| up.is_announcing);
                return if is_empty { Peer::Empty } else { Peer::Unreachable };
            };
            let Some(mut members) = member.members().await else { return Peer::Unreachable };
            members.values_mut().for_each(|member| member.incarnation = None);
            let cluster = InitialCluster { members, id: member.cluster_id() };
            let listed_as =
                start::member_at(&cluster, &self.bootstrap(process).flags.peer_urls).map(|me| me.id);
            let has_data = !self.0.network.is_older(place) && !member.is_unused().await;
            Peer::Runs { cluster, has_data, listed_as }
        };
        let response = timeout(ASK_TIMEOUT, process.transport.call(&peer, respond)).await;
        response.ok().and_then(Result::ok).unwrap_or(Peer::Unreachable)
    }

    pub(super) fn memory_budget_bytes(&self) -> Option<u64> {
        self.0.sizes.get().map(|sizes| sizes.memory_budget_bytes).or(self.0.memory_budget_bytes)
    }

    fn options(&self, place: usize) -> Options {
        let mut options = Options::default();
        options.catch_up_entries = self.0.limits_catch_up.then(|| self.0.knobs[place].catch_up_entries());
        options.memory_budget_bytes = self.memory_budget_bytes();
        options.is_on_standby = self.0.is_on_standby.load(Ordering::Relaxed);
        options.may_restart = true;
        options.compacts_on_pressure = self.0.compacts_on_pressure;
        options.leader_priority = self.slot(place).priority;
        options
    }

    pub(super) fn config(&self, place: usize, me: MemberId, cluster: InitialCluster) -> MemberConfig {
        let (knobs, release, pre_vote) =
            (self.0.knobs[place], self.slot(place).release, !self.0.skips_pre_votes);
        let name = machine_name(place);
        MemberConfig {
            engine: knobs.apply(Config { name, release, pre_vote, ..Config::new(me, cluster.id) }),
            data_dir: DATA_DIR.into(),
            initial_cluster: cluster,
            wal_segment_bytes: self
                .0
                .sizes
                .get()
                .map_or(knobs.wal_segment_bytes, |sizes| sizes.wal_segment_bytes),
        }
    }

    pub(super) fn deps(&self, process: &Process, disk: Arc<dyn Disk>) -> Deps {
        let clock = Arc::new(process.clock.clone());
        let passwords = Arc::new(PlainPasswords::counting_from(self.id(process.place).0));
        Deps {
            disk,
            clock: clock.clone(),
            transport: Arc::new(process.transport.clone()),
            encode_events: wire::encode_batch,
            readers: Arc::new(OnTheSpot),
            metrics: self.slot(process.place).spare_metrics.take().unwrap_or_default(),
            callers: Arc::new(Callers::new(clock, passwords, TOKEN_TTL_SECS, None)),
            observer: None,
        }
    }

    /// Connects the checkers to the member that is about to start: the directory's owner, or else `new`.
    fn checked(&self, process: &Process, new: MemberId, deps: Deps) -> Deps {
        let (place, machine) = (process.place, self.machine(process.place));
        let (id, incarnation) = machine.owner().unwrap_or((new, Incarnation(process.seed.max(1))));
        self.update_up(place, process.boot, |up| up.owner = Some((id, incarnation)));
        let mut slot = self.slot(place);
        let name = slot.name_of(id);
        if let Some(cluster) = machine.cluster().filter(|_| slot.is_recoverable) {
            self.0.network.set_cluster(place, cluster);
        }
        // A member on the wrong machine receives frames only through fallback connections. Without those, it
        // cannot vote or acknowledge entries unless it is a quorum by itself.
        if !self.0.network.identify(place, id, &name) || slot.is_salvaged || slot.is_unchecked {
            let is_copy = matches!(slot.accident, Some(Accident::Copied(_)));
            let observer = is_copy.then(|| Arc::new(CopyObserver(self.0.agreement.clone())) as _);
            return Deps { observer, ..deps };
        }
        memory::renew(id.0);
        (slot.id, slot.name) = (id, name.clone());
        let (agreement, trace) = (self.0.agreement.clone(), self.0.trace.clone());
        let (volume, is_damaged) = (machine.volume(), machine.is_damaged());
        let has_corrupt_files = machine.has_corrupt_files();
        let directory =
            Seen { volume, incarnation, is_damaged, has_corrupt_files, opened_at: process.frames };
        let transport = CheckedTransport::new(process.transport.clone(), agreement.raft().clone());
        let observer = MemberObserver::new(id, place, name, agreement, trace).in_directory(directory);
        let is_planned_restart = self.memory_budget_bytes().is_some()
            && machine.names(&Path::new(DATA_DIR).join("member")).iter().any(|name| name == "refetch");
        Deps {
            transport: Arc::new(transport.with_disk(machine).with_planned_restart(is_planned_restart)),
            observer: (!slot.is_survivor).then(|| Arc::new(observer) as _),
            ..deps
        }
    }
}

fn machine_name(place: usize) -> String {
    format!("machine-{place}")
}

/// Removes the old member files. The real server keeps them, but here a later fault could mistake them for
/// current files.
async fn set_aside(disk: &dyn Disk) -> Result<(), DiskError> {
    let dir = Path::new(DATA_DIR);
    let failed = |cause| DiskError { operation: "set aside", path: dir.to_owned(), cause };
    disk.remove(&dir.join("member")).await.map_err(failed)?;
    disk.sync_dir(dir).await.map_err(failed)
}
