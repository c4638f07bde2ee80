//! The final phase of some runs: an operator recovers a cluster with `detcd recover`, and makes mistakes. The
//! mistakes are running a command while a quorum is still up, on a stale member, on two members, twice, or
//! with an old backup. The commands are also killed at random steps, as are `detcd restore`, `detcd convert`
//! and an automatic rejoin.

use super::accidents::Scenario;
use super::{Run, RunHandles};
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::cluster::{Command, Interruption, Invocation};
use crate::random::Stream;
use crate::saved_file::SavedFile;
use detcd_engine::probe;
use madsim::time::sleep;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

const RUNS_PER_MILLION: u32 = 150_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time allowed for every running member to make its log durable.
const SETTLE: Duration = Duration::from_secs(2);
/// The approximate number of disk operations before and after the new directory is complete.
const OPERATIONS_MAX: [u64; 2] = [150, 20];

type Keys = BTreeSet<Vec<u8>>;

struct Operator {
    run: Run,
    stream: Stream,
}

impl Run {
    pub(super) async fn recovery_survives_mistakes(&self, handles: &RunHandles) -> Result<(), String> {
        match self.swarm.seed.stream("recovers").happens(RUNS_PER_MILLION) {
            true => self.operator_recovers(handles).await,
            false => Ok(()),
        }
    }

    async fn operator_recovers(&self, handles: &RunHandles) -> Result<(), String> {
        let stream = self.swarm.seed.stream("recovery");
        let mut scenario = Scenario::new(self, self.swarm.seed.stream("recovered cluster"), handles);
        let run = scenario.used_cluster(scenario.members, scenario.members).await?;
        run.cluster.network().calm();
        // The commands are not `Send`.
        let task = madsim::task::spawn_local(async move { Operator { run, stream }.recover_cluster().await });
        task.await.expect("nothing aborts it")
    }
}

fn broken<T>(how: impl std::fmt::Display) -> Result<T, String> {
    Err(Promise::Recovery.broken(how))
}

impl Operator {
    async fn recover_cluster(&mut self) -> Result<(), String> {
        let cluster = self.run.cluster.clone();
        let mut places = Vec::from_iter(0..cluster.size());
        self.stream.shuffle(&mut places);
        let (stale, newer) = (places[0], places[1]);
        let (_, saved_keys) = self.read(newer).await?;
        cluster.clone().back_up(newer).await;
        let backup = cluster.saved_files().pop().expect("no fault interrupts a backup");
        self.run.write(newer).await?;
        let (_, stale_keys) = self.read(stale).await?;
        sleep(SETTLE).await;
        cluster.kill(stale);
        for _ in 0..=self.stream.index(4) {
            self.run.write(newer).await?;
        }
        let (revision, all_keys) = self.read(newer).await?;
        sleep(SETTLE).await;
        cluster.allow_recoveries();

        self.check_refused_with_quorum(stale, &backup).await?;
        places.iter().for_each(|place| _ = cluster.kill(*place));
        let (survivor, restores) = (self.stream.pick(&[stale, newer]), self.stream.happens(400_000));
        let mut is_wiped = vec![false; cluster.size()];
        for place in places.iter().copied().filter(|place| restores || *place != survivor) {
            is_wiped[place] = self.stream.happens(400_000);
            if is_wiped[place] {
                cluster.wipe(place);
            }
        }
        let command = if restores { Command::Restore(&backup) } else { Command::Quorum };
        let survivor_end = cluster.recover(survivor, Command::Check.into()).await;
        for _ in 0..=self.stream.index(2) {
            self.succeeds(survivor, command.into()).await?;
        }
        places.retain(|place| *place != survivor);
        let rival =
            Some(places[0]).filter(|place| (restores || !is_wiped[*place]) && self.stream.happens(300_000));
        if let Some(rival) = rival {
            probe!("recovered_on_two_members");
            self.succeeds(rival, command.into()).await?;
            for place in [survivor, rival] {
                self.start(place).await?;
            }
            self.is_refused(places[1], Invocation { is_forced: true, ..Command::Join.into() }).await?;
            cluster.kill(rival);
        }

        self.start(survivor).await?;
        for place in places {
            if !is_wiped[place] && rival != Some(place) && self.stream.happens(300_000) {
                self.starts_old_member(place).await?;
            }
            let has_lost_writes = !restores && survivor == stale && !is_wiped[place];
            if has_lost_writes {
                probe!("join_refused_on_a_newer_member");
                self.is_refused(place, Command::Join.into()).await?;
            }
            // Force the join if the log ends at a different position than the recovered member's. It may hold
            // unacknowledged entries, which the command cannot recognize.
            let is_forced = !restores
                && !is_wiped[place]
                && cluster.recover(place, Command::Check.into()).await != survivor_end;
            self.joins(place, is_forced).await?;
        }
        let expected = match (restores, survivor == stale) {
            (true, _) => saved_keys.clone(),
            (false, true) => stale_keys,
            (false, false) => all_keys,
        };
        self.all_serve(revision, &expected).await?;
        self.runs_another_command(&backup, &saved_keys).await
    }

    async fn joins(&mut self, place: usize, is_forced: bool) -> Result<(), String> {
        let is_removed =
            self.run.cluster.machine(place).names(Path::new("/data/member")).contains(&"removed".into());
        let command = if is_removed && self.run.swarm.rejoins { Command::Rejoin } else { Command::Join };
        self.succeeds(place, Invocation { is_forced, ..command.into() }).await?;
        self.start(place).await
    }

    async fn runs_another_command(&mut self, backup: &SavedFile, saved_keys: &Keys) -> Result<(), String> {
        match self.stream.index(3) {
            0 => self.restores_every_member(backup, saved_keys).await,
            1 => self.converts_every_member().await,
            _ => Ok(()),
        }
    }

    async fn restores_every_member(&mut self, backup: &SavedFile, saved_keys: &Keys) -> Result<(), String> {
        let places = 0..self.run.cluster.size();
        places.clone().for_each(|place| self.run.cluster.wipe(place));
        for place in places.clone() {
            self.succeeds(place, Command::RestoreMember(backup, "restored").into()).await?;
        }
        places.for_each(|place| self.run.cluster.revive(place));
        self.all_serve(0, saved_keys).await
    }

    /// Runs `detcd convert` on every member. This release must be able to start after an interrupted
    /// conversion.
    async fn converts_every_member(&mut self) -> Result<(), String> {
        let (cluster, (revision, keys)) = (self.run.cluster.clone(), self.read(0).await?);
        (0..cluster.size()).for_each(|place| _ = cluster.kill(place));
        for place in 0..cluster.size() {
            let command = Command::Convert(self.stream.pick(&[1, 2, 3, 4]));
            for _ in 0..=self.stream.index(2) {
                let interruption = self.interruption();
                match cluster.recover(place, Invocation { interruption, ..command.into() }).await {
                    Some(Err(error)) => return broken(format!("member {place} was not converted: {error}")),
                    result => probe!("conversion_interrupted", result.is_none()),
                }
            }
            if let Some(Err(error)) = cluster.recover(place, Command::Check.into()).await {
                return broken(format!("a conversion has left member {place} unreadable: {error}"));
            }
        }
        (0..cluster.size()).for_each(|place| cluster.revive(place));
        self.all_serve(revision - 1, &keys).await
    }

    fn interruption(&mut self) -> Option<Interruption> {
        let is_late = self.stream.happens(600_000);
        let operations = self.stream.within(0..OPERATIONS_MAX[usize::from(is_late)]);
        let interruption = Interruption { is_late, operations, loses_power: self.stream.happens(700_000) };
        self.stream.happens(500_000).then_some(interruption)
    }

    async fn check_refused_with_quorum(&self, place: usize, backup: &SavedFile) -> Result<(), String> {
        self.is_refused(place, Command::Quorum.into()).await?;
        self.is_refused(place, Command::Restore(backup).into()).await?;
        let own = self.run.cluster.attach_unchecked(place, None);
        self.is_refused(place, Invocation { omits_peers: true, ..Command::Restore(backup).into() }).await?;
        self.run.cluster.attach_unchecked(place, Some(own));
        Ok(())
    }

    async fn starts_old_member(&self, place: usize) -> Result<(), String> {
        probe!("old_member_started_after_a_recovery");
        self.run.cluster.revive(place);
        sleep(SETTLE * 2).await;
        if self.run.write_marker(place).await.is_some() {
            return broken(format!("member {place} accepts writes on its old data"));
        }
        self.run.cluster.kill(place);
        Ok(())
    }

    async fn all_serve(&self, old_revision: i64, expected: &Keys) -> Result<(), String> {
        for place in 0..self.run.cluster.size() {
            let (revision, keys) = self.read(place).await?;
            if revision <= old_revision || keys != *expected {
                return broken(format!(
                    "member {place} serves {keys:?} at revision {revision}, after {expected:?} and revision {old_revision}"
                ));
            }
        }
        for place in 0..self.run.cluster.size() {
            self.eventually(place, async || self.run.write_marker(place).await).await?;
        }
        Ok(())
    }

    /// Checks that the command fails and writes nothing.
    async fn is_refused(&self, place: usize, invocation: Invocation<'_>) -> Result<(), String> {
        let machine = self.run.cluster.machine(place);
        let before = machine.files(Path::new("/"));
        match self.run.cluster.recover(place, invocation).await {
            Some(Err(_)) if machine.files(Path::new("/")) == before => Ok(()),
            result => {
                broken(format!("a command that had to leave member {place} alone ended with {result:?}"))
            }
        }
    }

    /// Repeats a command until it has finished. Some attempts are killed, and the machine may start in
    /// between.
    async fn succeeds(&mut self, place: usize, invocation: Invocation<'_>) -> Result<(), String> {
        let (cluster, machine) = (self.run.cluster.clone(), self.run.cluster.machine(place));
        let old = machine.files(Path::new("/data/member"));
        let is_kept = || {
            let kept =
                machine.names(Path::new("/data")).into_iter().filter(|name| name.starts_with("replaced-"));
            let mut dirs =
                kept.chain([String::new()]).map(|name| Path::new("/data").join(name).join("member"));
            old.is_empty() || dirs.any(|dir| machine.files(&dir) == old)
        };
        loop {
            let interruption = self.interruption();
            let result = cluster.recover(place, Invocation { interruption, ..invocation }).await;
            let is_started = result.is_some() || self.stream.happens(500_000);
            let would_found = is_started && cluster.would_bootstrap(place).await;
            let has_begun = || {
                let staged = ["/data/recover.tmp", "/data/member.tmp"];
                staged.iter().any(|dir| !machine.files(Path::new(dir)).is_empty())
            };
            let needs_member = result.is_some()
                || !old.is_empty()
                || matches!(invocation.command, Command::Restore(_) | Command::RestoreMember(..))
                    && has_begun();
            match result {
                _ if !is_kept() => return broken(format!("the old files of member {place} are gone")),
                Some(Err(error)) => return broken(format!("a command failed on member {place}: {error}")),
                _ if would_found && needs_member => {
                    return broken(format!("member {place} would start without data"));
                }
                Some(Ok(_)) => return Ok(()),
                None => probe!("recovery_interrupted"),
            }
        }
    }

    async fn start(&self, place: usize) -> Result<(), String> {
        self.eventually(place, async || self.run.cluster.member(place).map(drop)).await
    }

    async fn read(&self, place: usize) -> Result<(i64, Keys), String> {
        let (_, revision, keys) = self.eventually(place, async || self.run.read_all(place).await).await?;
        Ok((revision, keys.into_iter().map(|found| found.key.to_vec()).collect()))
    }

    /// Retries `attempt` for at most the recovery time, and restarts the member whenever it exits.
    async fn eventually<T>(&self, place: usize, attempt: impl AsyncFn() -> Option<T>) -> Result<T, String> {
        let deadline = simulated_now() + self.run.recovery();
        while simulated_now() < deadline {
            self.run.cluster.revive(place);
            if let Some(result) = attempt().await {
                return Ok(result);
            }
            sleep(POLL_INTERVAL).await;
        }
        broken(format!("member {place} does not serve"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case::Case;
    use crate::cluster::Cluster;
    use crate::runner::{Simulator, on_new_thread};
    use crate::swarm::Swarm;
    use crate::trace::Trace;

    #[test]
    fn recoveries_survive_mistakes_and_interruptions() {
        // In seed 66, a killed command leaves a rename that is visible but not durable.
        let range = std::env::var("RECOVERY_SEEDS").unwrap_or("56..72".to_owned());
        let (first, end) = range.split_once("..").expect("RECOVERY_SEEDS is FIRST..END");
        for seed in first.parse::<u64>().unwrap()..end.parse().unwrap() {
            // Print the events when a single seed is replayed.
            let trace = if end.parse() == Ok(seed + 1) && first.parse() == Ok(seed) {
                Trace::printing()
            } else {
                Trace::default()
            };
            let main = async move {
                let swarm = Swarm { rejoins: seed % 2 == 1, ..Case::standard(seed, 0).swarm };
                let handles = RunHandles::default();
                let run = Run::without_clients(Cluster::new(&swarm, &trace), swarm, trace);
                let result = run.operator_recovers(&handles).await;
                handles.clear();
                result
            };
            let result = on_new_thread(seed, || Simulator::new(seed, Duration::from_secs(3600)).run(main));
            let replay =
                format!("RECOVERY_SEEDS={seed}..{} cargo test --test sim_unit_tests recoveries", seed + 1);
            assert_eq!(result, Ok(()), "replay: {replay}");
        }
    }
}
