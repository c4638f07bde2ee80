//! One migration: history, backup, restore, more history with faults, and the cutover.

use super::cluster::{Cluster, PASSWORD, Programs, execute};
use super::oracle;
use super::proxy::Proxy;
use crate::catalog::Rpc;
use crate::client::Client;
use crate::generate;
use crate::run::learn;
use crate::script::Step;
use crate::symbols::{Known, each_number};
use detcd::pb;
use detcd_engine::random::Random;
use prost_reflect::Value;
use rustix::process::{Pid, Signal, kill_process};
use std::error::Error;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::sleep;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// A lease that is renewed at the source throughout, and is much shorter than the case.
const LIVE_LEASE: i64 = 900;
const LIVE_TTL_SECS: u64 = 8;
/// The generator's leases that expire by themselves.
const EXPIRING_LEASES: std::ops::Range<i64> = 500..700;

/// What the migration must survive.
#[derive(Clone, Copy, Debug)]
enum Fault {
    CutSource,
    CutTarget,
    KillMigrate,
    ReplaceLeader,
    AuthChangeOnBoth,
}

/// What may make the clusters differ: whether it goes to the source, the call, and its request.
const SABOTAGE: [(bool, &str); 10] = [
    (false, r#"Put key:"foreign""#),
    (false, r#"DeleteRange key:"\000",range_end:"\000""#),
    (false, "LeaseRevoke ID:900"),
    (false, "LeaseGrant ID:901,TTL:1000"),
    (false, r#"RoleAdd name:"foreign""#),
    (true, "AuthEnable "),
    (true, r#"UserChangePassword name:"alice",password:"second""#),
    (true, r#"UserRevokeRole name:"alice",role:"app""#),
    (true, r#"RoleGrantPermission name:"app",perm{key:"z"}"#),
    (true, "Compact revision:$now"),
];

struct Case<'a> {
    programs: &'a Programs,
    dir: PathBuf,
    random: Random,
    source: Cluster,
    target: Cluster,
    proxies: [Proxy; 2],
    writer: Client,
    known: Known,
    /// The source may compact up to here: the target has it.
    compaction_max: i64,
    has_auth: bool,
    is_old_source: bool,
    /// What was done, for the report.
    events: Vec<String>,
}

/// The kind of outcome, or what went wrong. The directory is kept after a failure.
pub(super) async fn run(programs: &Programs, seed: u64) -> std::result::Result<&'static str, String> {
    let dir = std::env::temp_dir().join(format!("detcd-migration-{}-{seed}", std::process::id()));
    let mut case = Case::start(programs, &dir, seed).await.map_err(|error| error.to_string())?;
    let result = case.run(seed).await;
    let output = fs::read_to_string(dir.join("migrate.log")).unwrap_or_default();
    let summary = format!("{}\n  {}", case.events.join(", "), output.lines().last().unwrap_or_default());
    drop(case);
    let outcome = result.map_err(|error| format!("{error}\n{summary}\n{output}logs: {}", dir.display()))?;
    println!("seed {seed}: {summary}");
    fs::remove_dir_all(&dir).map_err(|error| error.to_string())?;
    Ok(outcome)
}

impl<'a> Case<'a> {
    async fn start(programs: &'a Programs, dir: &Path, seed: u64) -> Result<Case<'a>> {
        let mut random = Random::new(seed);
        let (name, from, to) = match (seed % 3, &programs.old_etcd) {
            (0, _) => ("detcd to etcd", &programs.detcd, &programs.etcd),
            (1, Some(old_etcd)) => ("old etcd to detcd", old_etcd, &programs.detcd),
            _ => ("etcd to detcd", &programs.etcd, &programs.detcd),
        };
        let sizes = [3, 4].map(|one_in| if random.below(one_in) == 0 { 3 } else { 1 });
        let (mut source, target) = (
            Cluster::new(from, &dir.join("source"), sizes[0])?,
            Cluster::new(to, &dir.join("target"), sizes[1])?,
        );
        source.start();
        let proxies = [Proxy::to(source.ports()).await?, Proxy::to(target.ports()).await?];
        let (writer, has_auth) = (source.client(0).await, random.below(3) == 0);
        Ok(Case {
            programs,
            dir: dir.to_owned(),
            random,
            source,
            target,
            proxies,
            writer,
            known: Known::default(),
            compaction_max: i64::MAX,
            has_auth,
            is_old_source: programs.old_etcd.as_ref() == Some(from),
            events: vec![format!("{name}, members {sizes:?}, auth {has_auth}")],
        })
    }

    async fn run(&mut self, seed: u64) -> Result<&'static str> {
        let history = generate::history(seed, 700);
        let mut chunks = history.chunks(100);
        let _renewals = self.set_up().await?;
        self.write(chunks.next().unwrap_or_default()).await;
        self.clone_source().await?;
        self.write(chunks.next().unwrap_or_default()).await;
        let mut migrate = self.start_target_and_migrate().await?;
        let sabotage_at =
            (self.random.below(3) == 0).then(|| self.random.below(chunks.len() as u64) as usize);
        for (index, chunk) in chunks.enumerate() {
            self.write(chunk).await;
            if sabotage_at == Some(index) {
                self.sabotage().await?;
            } else if self.random.below(3) == 0 {
                self.fault(&mut migrate).await?;
            }
            self.compaction_max = revision(&self.target.client(0).await).await?;
        }
        self.quiesce().await?;
        if self.random.below(2) == 0 && self.is_following() {
            if let Some(pid) = migrate.id().and_then(|id| Pid::from_raw(id as i32)) {
                kill_process(pid, Signal::INT)?;
            }
        } else if migrate.try_wait()?.is_none() {
            self.events.push("cutover with --once".to_owned());
            migrate.kill().await?;
            migrate = self.migrate("--once")?;
        }
        let code = migrate.wait().await?.code();
        let (source, target) =
            tokio::try_join!(oracle::observe(&self.source), oracle::observe(&self.target))?;
        match (code, oracle::differences(&source, &target), sabotage_at) {
            (Some(0), differences, _) if !differences.is_empty() => {
                Err(format!("exit status 0, but {differences:#?}").into())
            }
            (Some(0), _, None) if !source.iter().any(|line| line.starts_with("lease 900 ")) => {
                Ok("equal without the live lease")
            }
            (Some(0), ..) => Ok("equal"),
            (Some(1), _, Some(_)) if self.has_reported_sabotage() => Ok("sabotage reported"),
            (code, differences, _) => Err(format!("exit status {code:?}, with {differences:#?}").into()),
        }
    }

    async fn set_up(&mut self) -> Result<JoinSet<()>> {
        for line in [
            format!(r#"UserAdd name:"root",password:"{PASSWORD}""#),
            format!(r#"UserAdd name:"alice",password:"{PASSWORD}""#),
            r#"UserGrantRole user:"root",role:"root""#.to_owned(),
            r#"RoleAdd name:"app""#.to_owned(),
            r#"RoleGrantPermission name:"app",perm{key:"a",range_end:"b"}"#.to_owned(),
            r#"UserGrantRole user:"alice",role:"app""#.to_owned(),
            format!("LeaseGrant ID:{LIVE_LEASE},TTL:{LIVE_TTL_SECS}"),
        ] {
            send(&self.writer, &self.known, &line).await?;
        }
        if self.has_auth {
            send(&self.writer, &self.known, "AuthEnable ").await?;
        }
        self.writer = self.source.client(0).await;
        Ok(self.source.ports().into_iter().map(renew).collect())
    }

    /// Failed requests are part of a history too.
    async fn write(&mut self, steps: &[Step]) {
        let live: Step = format!(r#"Put key:"\000live",lease:{LIVE_LEASE}"#).parse().expect("a step");
        for step in steps.iter().chain([&live]) {
            let Step::Call(rpc, message) = step else { continue };
            let mut request = self.known.resolve(message);
            if self.is_old_source && rpc.name() == "Txn" {
                // etcd 3.4 panics on an unknown sort target. Its members also diverge if a transaction has a range that fails,
                // because only the member that the client called evaluates ranges.
                each_number(&mut request, &mut |name, value| match name {
                    "sort_order" | "sort_target" => *value = Value::EnumNumber(0),
                    "revision" => *value = Value::I64(0),
                    _ => {}
                });
            }
            if rpc.name() == "Compact" {
                let revision =
                    request.get_field_by_name("revision").and_then(|revision| revision.as_i64()).unwrap_or(0);
                request = rpc.request(&pb::CompactionRequest {
                    revision: revision.min(self.compaction_max),
                    physical: false,
                });
            }
            let response = self.writer.call(rpc, &request).await;
            learn(&mut self.known, rpc.name(), &request, &response);
        }
    }

    async fn clone_source(&mut self) -> Result<()> {
        let (Programs { detcd, etcdutl, .. }, backup) = (self.programs, self.dir.join("backup.db"));
        let mut save = Command::new(detcd);
        save.args(["ctl", "snapshot", "save"])
            .arg(&backup)
            .arg(format!("--endpoints=127.0.0.1:{}", self.source.ports()[0]));
        execute(save.args(self.has_auth.then(|| format!("--user=root:{PASSWORD}")))).await?;
        self.compaction_max = revision(&self.writer).await?;
        if self.target.is(detcd) {
            Ok(self.target.restore(detcd, &["restore"], &backup).await?)
        } else {
            Ok(self.target.restore(etcdutl, &["snapshot", "restore"], &backup).await?)
        }
    }

    async fn start_target_and_migrate(&mut self) -> Result<Child> {
        if self.target.is(&self.programs.detcd) && self.random.below(2) == 0 {
            self.events.push("late start".to_owned());
            self.target.start();
            self.target.client(0).await;
            sleep(Duration::from_secs(LIVE_TTL_SECS + 3)).await;
            return self.migrate("--wait");
        }
        let migrate = self.migrate("--wait")?;
        self.target.start();
        self.target.client(0).await;
        Ok(migrate)
    }

    fn migrate(&self, flag: &str) -> Result<Child> {
        let mut command = Command::new(&self.programs.detcd);
        command.env_clear().args([
            "migrate",
            "--from",
            &self.proxies[0].urls,
            "--to",
            &self.proxies[1].urls,
            flag,
        ]);
        if self.has_auth {
            command.envs(["DETCD_FROM_USER", "DETCD_TO_USER"].map(|name| (name, format!("root:{PASSWORD}"))));
        }
        let log = File::create(self.dir.join("migrate.log"))?;
        Ok(command.stdout(log.try_clone()?).stderr(log).kill_on_drop(true).spawn()?)
    }

    /// Before that, a signal would kill the process instead of starting the cutover.
    fn is_following(&self) -> bool {
        fs::read_to_string(self.dir.join("migrate.log")).is_ok_and(|log| log.contains("the target is at"))
    }

    /// A failure for another reason must not pass because the case happened to have sabotage.
    fn has_reported_sabotage(&self) -> bool {
        let log = fs::read_to_string(self.dir.join("migrate.log")).unwrap_or_default();
        let reasons = ["at the target", "the source at", "has compacted", "--from-user must"];
        log.lines().last().is_some_and(|line| reasons.iter().any(|reason| line.contains(reason)))
    }

    async fn fault(&mut self, migrate: &mut Child) -> Result<()> {
        use Fault::{AuthChangeOnBoth, CutSource, CutTarget, KillMigrate, ReplaceLeader};
        let fault = [CutSource, CutTarget, KillMigrate, ReplaceLeader, ReplaceLeader, AuthChangeOnBoth]
            [self.random.below(6) as usize];
        match fault {
            CutSource => self.proxies[0].cut(),
            CutTarget => self.proxies[1].cut(),
            KillMigrate if migrate.try_wait()?.is_none() => {
                migrate.kill().await?;
                *migrate = self.migrate("--wait")?;
            }
            ReplaceLeader if self.source.ports().len() > 1 => {
                self.source.replace_leader().await?;
                self.writer = self.source.client(0).await;
            }
            AuthChangeOnBoth => {
                let line = format!(r#"UserAdd name:"user{}",password:"{PASSWORD}""#, self.events.len());
                for cluster in [&self.source, &self.target] {
                    // An election may still be under way.
                    while send(&cluster.client(0).await, &self.known, &line)
                        .await
                        .is_err_and(|error| !error.contains("already exists"))
                    {}
                }
            }
            KillMigrate | ReplaceLeader => return Ok(()),
        }
        self.events.push(format!("{fault:?}"));
        Ok(())
    }

    async fn sabotage(&mut self) -> Result<()> {
        let (is_at_source, line) = SABOTAGE[self.random.below(SABOTAGE.len() as u64) as usize];
        let cluster = if is_at_source { &self.source } else { &self.target };
        let result = send(&cluster.client(0).await, &self.known, line).await;
        self.events.push(format!("sabotage `{line}` {result:?}"));
        self.writer = self.source.client(0).await;
        Ok(())
    }

    /// Ends the leases that would change the source by themselves. Most expire first if the history was long enough.
    async fn quiesce(&self) -> Result<()> {
        for id in oracle::leases(&self.writer).await?.into_iter().filter(|id| EXPIRING_LEASES.contains(id)) {
            // It may just have expired.
            _ = send(&self.writer, &self.known, &format!("LeaseRevoke ID:{id}")).await;
        }
        Ok(())
    }
}

async fn send(client: &Client, known: &Known, line: &str) -> std::result::Result<(), String> {
    let Step::Call(rpc, message) = line.parse()? else { unreachable!("{line} is a call") };
    client
        .call(&rpc, &known.resolve(&message))
        .await
        .map(drop)
        .map_err(|refusal| format!("{line}: {refusal}"))
}

async fn revision(client: &Client) -> Result<i64> {
    Ok(client
        .ask::<pb::StatusResponse>("Status", &pb::StatusRequest {})
        .await?
        .header
        .unwrap_or_default()
        .revision)
}

/// Renews the live lease through one member, across its restarts and across `AuthEnable`.
async fn renew(port: u16) {
    let rpc = Rpc::named("LeaseKeepAlive").expect("etcd has it");
    let request = rpc.request(&pb::LeaseKeepAliveRequest { id: LIVE_LEASE });
    loop {
        if let Ok(Some(client)) =
            tokio::time::timeout(Duration::from_secs(2), super::cluster::connect(port)).await
        {
            let mut stream = client.open(&rpc);
            stream.send(&request);
            stream.next(Duration::from_secs(1)).await;
        }
        sleep(Duration::from_secs(1)).await;
    }
}
