//! One run: a cluster with a workload, archivers, their storage, and the faults of each.

use super::source::{Host, SimSource};
use super::storage::{Health, Objects, SimStorage};
use super::{now_ms, sleep_ms};
use bytes::Bytes;
use detcd_archive::{
    Archive, Archiver, Error, Identities, Recipients, Reporter, RetentionFlags, Settings, generate_key,
};
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    AuthChange, AuthRequest, CompactRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseId, PutLease,
    PutRequest, Request,
};
use madsim::task::{JoinHandle, spawn};
use sim_core::case::Case;
use sim_core::check::event_log::{self, EventLog};
use sim_core::client_transport::Loss;
use sim_core::client_transport::in_process::InProcess;
use sim_core::cluster::Cluster;
use sim_core::phase::Phase;
use sim_core::random::{Seed, Stream};
use sim_core::swarm::Swarm;
use sim_core::trace::Trace;
use sim_core::workload::client::put;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

pub(super) const INTERVAL_MS: i64 = 500;
pub(super) const SNAPSHOT_INTERVAL_MS: i64 = 8000;
pub(super) const POLL_MS: i64 = 50;
/// The archiver must notice damage within this time, while its storage works.
const DETECTION_MS: i64 = 12_000;
const DAY_MS: i64 = 86_400_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Kill,
    /// The archiver is down while the cluster compacts.
    Gap,
    Rival,
    MemberDown,
    AuthChange,
    OwnClock,
    MemberClock,
    /// The archiver runs on a member's machine.
    BothClocks,
    Storage(Health),
    Full,
    Corrupt,
    Lose,
}

/// The faults of one group follow each other, and those of different groups overlap.
pub(super) const FAULT_GROUPS: [(&str, &[Fault]); 4] = [
    ("processes", &[Fault::Kill, Fault::Gap, Fault::Rival, Fault::MemberDown, Fault::AuthChange]),
    ("clocks", &[Fault::OwnClock, Fault::MemberClock, Fault::BothClocks]),
    (
        "storage",
        &[
            Fault::Storage(Health::Slow),
            Fault::Storage(Health::Flaky),
            Fault::Storage(Health::Down),
            Fault::Storage(Health::WriteOnly),
            Fault::Full,
        ],
    ),
    ("damage", &[Fault::Corrupt, Fault::Lose]),
];

pub(super) struct Process {
    pub(super) archiver: Arc<Archiver>,
    task: JoinHandle<()>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) processes: Vec<Process>,
    /// The highest applied revision, every `POLL_MS`.
    pub(super) revisions: Vec<(i64, i64)>,
    /// For each user, when its addition was first sent and when it was acknowledged.
    pub(super) users: Vec<(i64, Option<i64>)>,
    /// Until then, the archive may have damage that an archiver has not noticed.
    pub(super) suspect_until_ms: i64,
    pub(super) damaged_at_ms: Vec<i64>,
    pub(super) exits: Vec<Error>,
    restart_not_before_ms: i64,
    started: u64,
}

pub(super) struct World {
    pub(super) seed: Seed,
    pub(super) swarm: Swarm,
    pub(super) faults: Vec<Fault>,
    pub(super) retention: RetentionFlags,
    pub(super) cluster: Cluster,
    pub(super) event_log: EventLog,
    pub(super) phase: Phase,
    pub(super) host: Arc<Host>,
    pub(super) storage: SimStorage,
    keys: Option<(Identities, Recipients)>,
    state: Mutex<State>,
}

pub(super) fn start_cluster(cluster: Cluster) -> Cluster {
    spawn(cluster.network().clone().deliver_all());
    (0..cluster.size()).for_each(|place| cluster.start(place));
    cluster
}

/// Repeats a request until its outcome is known.
pub(super) async fn ask(cluster: &Cluster, request: Request) {
    for place in (0..cluster.size()).cycle() {
        if let Some(member) = cluster.handle(place) {
            let error = member.request(request.clone(), true).await.err();
            if error.is_none_or(|error| Loss::of(error) == Loss::Refused(error)) {
                return;
            }
        }
        sleep_ms(100).await;
    }
}

impl World {
    /// Without `faults`, the seed selects some.
    pub(super) fn start(seed: Seed, faults: Option<&[Fault]>, host: Arc<Host>) -> Arc<World> {
        let mut random = seed.stream("world");
        let swarm = Swarm { members: random.pick(&[1, 1, 3]), ..Case::standard(seed.0, 0).swarm };
        let share = random.pick(&[100_000, 250_000, 600_000]);
        let mut drawn: Vec<Fault> = FAULT_GROUPS
            .iter()
            .flat_map(|(_, group)| *group)
            .copied()
            .filter(|_| random.happens(share))
            .collect();
        // Nothing can tell an archiver that all clocks are wrong if the archive has no earlier time either.
        if drawn.contains(&Fault::BothClocks) {
            drawn.retain(|fault| ![Fault::Lose, Fault::Corrupt].contains(fault));
        }
        let (period_ms, snapshots) =
            random.pick(&[(Some(10_000), None), (Some(30_000), None), (Some(10), Some(3))]);
        let keys = random.happens(300_000).then(generate_key);
        let world = Arc::new(World {
            seed,
            faults: faults.map_or(drawn, <[Fault]>::to_vec),
            retention: RetentionFlags { period_ms, snapshots, may_shorten: false },
            cluster: start_cluster(Cluster::new(&swarm, &Trace::default())),
            swarm,
            event_log: EventLog::default(),
            phase: Phase::default(),
            host,
            storage: SimStorage::new(Objects::new(), Health::Normal, seed),
            keys: keys
                .map(|(file, key)| (Identities::parse(&file).unwrap(), Recipients::parse(&key).unwrap())),
            state: Mutex::default(),
        });
        world.host.say(&format!(
            "faults: {:?}, {:?}, encrypted: {}",
            world.faults,
            world.retention,
            world.keys.is_some()
        ));
        for place in 0..world.cluster.size() {
            let transport = Arc::new(InProcess::new(world.cluster.clone(), seed.stream("reader")));
            spawn(event_log::read(transport, place, world.event_log.clone(), world.phase.clone()));
        }
        spawn(Arc::clone(&world).write(seed.stream("writer")));
        spawn(Arc::clone(&world).supervise());
        world
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(super) fn has_had(&self, faults: &[Fault]) -> bool {
        faults.iter().any(|fault| self.faults.contains(fault))
    }

    /// For an operator, whose output is not logged.
    pub(super) fn open(&self, storage: SimStorage) -> Archive {
        let (identities, host) = (
            self.keys.clone().map(|(identities, _)| identities).unwrap_or_default(),
            Arc::new(Host::default()),
        );
        Archive {
            location: "archive".to_owned(),
            storage: Arc::new(storage),
            identities,
            clock: host.clone(),
            reporter: host,
        }
    }

    pub(super) fn frozen(&self, objects: Objects) -> Archive {
        self.open(SimStorage::new(objects, Health::Instant, self.seed))
    }

    pub(super) fn archiver(
        &self,
        cluster: &Cluster,
        retention: RetentionFlags,
        snapshot_interval_ms: i64,
    ) -> Archiver {
        let mut state = self.state();
        state.started += 1;
        let mut settings = Settings::new(state.started);
        (settings.interval_ms, settings.snapshot_interval_ms) = (INTERVAL_MS, snapshot_interval_ms);
        (settings.segment_bytes, settings.part_bytes, settings.retention) = (600, 20_000, retention);
        settings.recipients = self.keys.clone().map(|(_, recipients)| recipients);
        let (host, attempts) = (Arc::clone(&self.host), AtomicUsize::new(state.started as usize));
        let archive = Archive {
            identities: Identities::default(),
            clock: host.clone(),
            reporter: host.clone(),
            ..self.open(self.storage.clone())
        };
        Archiver::new(archive, Arc::new(SimSource { cluster: cluster.clone(), host, attempts }), settings)
    }

    pub(super) fn start_archiver(self: &Arc<World>) {
        // An operator may forget the flags, or ask for less, once the archive has stored them.
        let has_stored =
            !self.storage.state().objects.is_empty() && !self.has_had(&[Fault::Lose, Fault::Corrupt]);
        let shorter = RetentionFlags { period_ms: Some(10), snapshots: Some(0), may_shorten: false };
        let choices = [RetentionFlags::default(), shorter, self.retention];
        let retention = if has_stored { choices[self.state().started as usize % 3] } else { self.retention };
        let archiver = Arc::new(self.archiver(&self.cluster, retention, SNAPSHOT_INTERVAL_MS));
        let (world, running) = (Arc::clone(self), Arc::clone(&archiver));
        let task = spawn(async move {
            let error = running.run().await.expect_err("it is never stopped");
            world.host.say(&format!("exit: {error}"));
            let mut state = world.state();
            state.exits.push(error);
            state.processes.retain(|process| !Arc::ptr_eq(&process.archiver, &running));
        });
        self.host.say("start");
        self.state().processes.push(Process { archiver, task });
    }

    pub(super) fn kill_archivers(&self, down_ms: i64) {
        let mut state = self.state();
        state.processes.drain(..).for_each(|process| process.task.abort());
        state.restart_not_before_ms = now_ms() + down_ms;
    }

    /// Records the revision, and restarts the archiver as a service manager would.
    async fn supervise(self: Arc<World>) {
        while !self.phase.has_ended() {
            let members = (0..self.cluster.size()).filter_map(|place| self.cluster.handle(place));
            let applied = members.map(|member| member.status().revision).max().unwrap_or(1);
            let is_healthy = self.storage.state().health == Health::Normal;
            let is_down = {
                let mut state = self.state();
                let revision = state.revisions.last().map_or(1, |(_, revision)| *revision).max(applied);
                state.revisions.push((now_ms(), revision));
                // A new process, or one that cannot read, needs the whole time again.
                let is_working = is_healthy && state.processes.len() == 1;
                let is_unpublished =
                    state.processes.iter().any(|process| process.archiver.status().restorable.is_none());
                let may_be_unnoticed = now_ms() < state.suspect_until_ms;
                if (may_be_unnoticed && (!is_working || is_unpublished)) || state.processes.len() > 1 {
                    state.suspect_until_ms = now_ms() + DETECTION_MS;
                }
                state.processes.is_empty() && now_ms() >= state.restart_not_before_ms
            };
            if is_down {
                self.start_archiver();
                self.state().restart_not_before_ms = now_ms() + 2000;
            }
            sleep_ms(POLL_MS).await;
        }
    }

    /// The highest revision that was applied at the first poll at or after this time.
    pub(super) fn revision_by(&self, time_ms: i64) -> i64 {
        let revisions = &self.state().revisions;
        revisions[revisions.partition_point(|(at_ms, _)| *at_ms < time_ms).min(revisions.len() - 1)].1
    }

    /// A revision that had been applied before this time.
    pub(super) fn revision_before(&self, time_ms: i64) -> i64 {
        let revisions = &self.state().revisions;
        revisions[..revisions.partition_point(|(at_ms, _)| *at_ms < time_ms)]
            .last()
            .map_or(1, |(_, revision)| *revision)
    }

    async fn write(self: Arc<World>, mut random: Stream) {
        let mut lease = LeaseId(0);
        for count in 1.. {
            let key = Bytes::from(format!("key{}", random.index(6)));
            let value = Bytes::from(format!("{count} ").repeat(random.pick(&[1, 1, 60])));
            let request = match random.index(40) {
                _ if self.phase.is_quiet() => return,
                0 => {
                    // Only the auth state changes, if anything.
                    for _ in 0..random.pick(&[1, 4]) {
                        sleep_ms(3000).await;
                        if random.happens(200_000) {
                            self.replace_user().await;
                        }
                    }
                    continue;
                }
                1 | 2 => {
                    self.replace_user().await;
                    continue;
                }
                3..6 => self.compaction(random.pick(&[0, 5, 30])),
                6..9 => {
                    lease = LeaseId(count);
                    Request::LeaseGrant(LeaseGrantRequest { id: lease, ttl_secs: 3 })
                }
                9..13 => {
                    Request::DeleteRange(DeleteRangeRequest { range: KeyRange::From(key), prev_kv: false })
                }
                13..20 => Request::Put(PutRequest { lease: PutLease::Set(lease), ..put(&key, value) }),
                _ => Request::Put(put(&key, value)),
            };
            ask(&self.cluster, request).await;
            sleep_ms(random.within(1..400) as i64).await;
        }
    }

    fn compaction(&self, kept: i64) -> Request {
        Request::Compact(CompactRequest { revision: (self.event_log.head() - kept).max(1), physical: false })
    }

    /// Users are numbered, and only the newest one stays.
    pub(super) async fn replace_user(&self) {
        let number = self.state().users.len();
        self.state().users.push((now_ms(), None));
        let change = |change| Request::Auth(AuthRequest::Change(change));
        ask(&self.cluster, change(AuthChange::UserAdd { name: format!("{number:04}"), password: None }))
            .await;
        self.state().users[number].1 = Some(now_ms());
        ask(&self.cluster, change(AuthChange::UserDelete(format!("{:04}", number.wrapping_sub(1))))).await;
    }

    /// Injects this run's faults of a group, one after the other, until the time of faults ends.
    pub(super) async fn inject(self: Arc<World>, name: &'static str, group: &'static [Fault]) {
        let mut random = self.seed.stream(name);
        let faults: Vec<Fault> = self.faults.iter().copied().filter(|fault| group.contains(fault)).collect();
        while !faults.is_empty() {
            sleep_ms(random.within(0..20_000) as i64).await;
            if !self.phase.has_faults() {
                return;
            }
            let (fault, duration_ms) = (random.pick(&faults), random.pick(&[100, 3000, 9000, 25_000]));
            self.host.say(&format!("fault: {fault:?} for {duration_ms} ms"));
            self.inject_one(fault, duration_ms, &mut random).await;
        }
    }

    async fn inject_one(self: &Arc<World>, fault: Fault, duration_ms: i64, random: &mut Stream) {
        match fault {
            Fault::Kill => self.kill_archivers(duration_ms),
            Fault::Gap => {
                self.kill_archivers(duration_ms + 500);
                sleep_ms(duration_ms).await;
                ask(&self.cluster, self.compaction(0)).await;
            }
            Fault::Rival => self.start_archiver(),
            Fault::MemberDown => {
                let place = random.index(self.cluster.size());
                self.cluster.hold(place);
                sleep_ms(duration_ms).await;
                self.cluster.release(place);
                self.cluster.start(place);
            }
            Fault::AuthChange => _ = self.host.auth_epoch.fetch_add(1, Relaxed),
            Fault::BothClocks
                if !self.storage.state().objects.keys().any(|path| path.ends_with("manifest")) => {}
            Fault::OwnClock | Fault::MemberClock | Fault::BothClocks => {
                let least_ms = if fault == Fault::BothClocks { DAY_MS } else { random.pick(&[2500, 8000]) };
                let step_ms = random.pick(&[least_ms, DAY_MS, 30 * DAY_MS]) * random.pick(&[-1, 1]);
                self.host.own_error_ms.store(if fault == Fault::MemberClock { 0 } else { step_ms }, Relaxed);
                self.host.member_error_ms.store(if fault == Fault::OwnClock { 0 } else { step_ms }, Relaxed);
                sleep_ms(duration_ms).await;
                self.host.own_error_ms.store(0, Relaxed);
                self.host.member_error_ms.store(0, Relaxed);
            }
            Fault::Storage(health) => {
                self.storage.state().health = health;
                sleep_ms(duration_ms).await;
                if matches!(health, Health::Down | Health::WriteOnly) {
                    for process in &self.state().processes {
                        let age_ms = process.archiver.status().restorable.map(|(_, at_ms)| now_ms() - at_ms);
                        assert!(
                            age_ms.is_none_or(|age_ms| age_ms >= duration_ms - DETECTION_MS),
                            "the age is {age_ms:?}"
                        );
                    }
                }
                self.storage.state().health = Health::Normal;
            }
            Fault::Full => {
                let used_bytes = self.storage.state().used_bytes();
                self.storage.state().capacity_bytes = Some(used_bytes + random.pick(&[0, 3000, 60_000]));
                sleep_ms(duration_ms).await;
                self.storage.state().capacity_bytes = None;
            }
            Fault::Corrupt | Fault::Lose => self.damage(fault, random),
        }
    }

    fn damage(&self, fault: Fault, random: &mut Stream) {
        let mut storage = self.storage.state();
        let suffix = random.pick(&["", ".seg", ".db", ".manifest"]);
        let paths: Vec<String> =
            storage.objects.keys().filter(|path| path.ends_with(suffix)).cloned().collect();
        let Some(last) = paths.len().checked_sub(1) else { return };
        let first = [last, last.saturating_sub(3), random.index(paths.len()), 0][random.index(4)];
        for path in paths[first..].iter().take(random.pick(&[1, 1, usize::MAX])) {
            self.host.say(&format!("damage: {path}"));
            let mut bytes = storage.objects.remove(path).unwrap().0.to_vec();
            if fault == Fault::Corrupt && !bytes.is_empty() {
                let at = bytes.len() * random.index(1000) / 1000;
                match random.index(3) {
                    0 => bytes.truncate(at),
                    _ => bytes[at] = bytes[at].wrapping_add(1),
                }
                storage.replace(path, bytes.into());
            }
        }
        let mut state = self.state();
        state.suspect_until_ms = now_ms() + DETECTION_MS;
        state.damaged_at_ms.push(now_ms());
    }
}
