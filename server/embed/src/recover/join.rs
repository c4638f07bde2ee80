//! `detcd recover join`.

use super::survey::Survey;
use super::swap::Swap;
use super::{DRY_RUN, Outcome, Recovery};
use crate::dependencies::{for_offline_use, seed};
use crate::founders::place_in;
use crate::restore::found;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::{InitialCluster, Member};
use detcd_engine::replacement::final_urls;
use detcd_engine::state::State;
use detcd_frontend::peers::serve_repair;
use detcd_member::config::{has_started, sorted_texts};
use detcd_member::member::Applicant;
use detcd_net::{listen, peer_urls};
use std::error::Error;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const RETRY: Duration = Duration::from_millis(500);

/// Quorum recoveries on two members yield two clusters with one ID, and no voter in common.
fn are_split(one: &InitialCluster, other: &InitialCluster) -> bool {
    let is_shared = |member: &Member| {
        !member.is_learner && other.members.get(&member.id).is_some_and(|twin| !twin.is_learner)
    };
    one.id != other.id || !one.members.values().any(is_shared)
}

impl Recovery {
    /// Gives this member an empty directory and a place in the running cluster. Each of its two waits takes at most `timeout`.
    pub fn join(&self, timeout: Duration) -> Outcome<'_> {
        Box::pin(async move {
            if !self.is_forced {
                self.require_own_directory()
                    .map_err(|error| format!("{error}, or add --force to set it aside"))?;
            }
            let survey = self.find_cluster(timeout).await?;
            let (clusters, mut config) = (survey.clusters(), self.settings.server.clone());
            // A peer that missed a quorum recovery still lists the old ID, so all must agree.
            let is_current = self.found.as_ref().is_ok_and(|found| {
                !found.is_removed
                    && !found.has_lost_entries
                    && clusters.iter().all(|cluster| {
                        !are_split(cluster, &found.cluster) && cluster.members.contains_key(&found.member)
                    })
            });
            if is_current && !self.is_forced {
                return Ok("It is already a member, so nothing was changed. Start it. If it then reports missing entries or wrong data, add --force.".to_owned());
            }
            self.require_nothing_lost(&clusters).await?;
            peer_urls::match_registered(&mut config, clusters[0]).await;
            let Some((cluster, place)) =
                clusters.iter().find_map(|cluster| Some((*cluster, place_in(cluster, &config)?)))
            else {
                let (name, urls) =
                    (&config.name, sorted_texts(&config.initial_advertise_peer_urls).join(","));
                return Err(format!(
                    "the cluster has no member at {urls}; first run `detcd ctl member add {name} --peer-urls {urls}`, or \
                     `member replace` if its address has changed"
                ).into());
            };
            println!(
                "Plan: take the place of member {} in cluster {}, and fetch the data from its leader.",
                place.id, cluster.id
            );
            if self.is_dry_run {
                return Ok(DRY_RUN.to_owned());
            }
            let build = async |cluster: InitialCluster, me| {
                let (swap, state) = (Swap::begin(&config)?, State::joining(&cluster));
                found(&swap.staged, (cluster, me), (state, None), seed()).await?;
                Ok::<_, Box<dyn Error>>(swap)
            };
            // This fails on a full or read-only disk, before the cluster has removed the old member.
            let (mut swap, mut me) = (build(cluster.clone(), place.id).await?, place.id);
            // A restored cluster needs this member's vote before it can commit anything, including a replacement.
            if clusters.iter().flat_map(|cluster| cluster.members.values()).any(has_started) {
                let (cluster, id) = self.apply(cluster, place, timeout).await?;
                drop(swap);
                (swap, me) = (build(cluster, id).await?, id);
            } else if is_current {
                return Err(
                    "this member may have voted, and the cluster has no quorum to replace it; start it"
                        .into(),
                );
            }
            self.commit(swap)?;
            Ok(format!("Done. Start this member, which now has the ID {me}."))
        })
    }

    /// A restored cluster has another ID, and is meant to lack later writes.
    async fn require_nothing_lost(&self, clusters: &[&InitialCluster]) -> Result<(), Box<dyn Error>> {
        let Ok(found) = &self.found else { return Ok(()) };
        let members =
            clusters.iter().filter(|it| it.id == found.cluster.id).flat_map(|it| it.members.values());
        let mut running =
            Vec::from_iter(members.filter(|it| it.id != found.member && has_started(it)).cloned());
        running.sort_by_key(|member| member.id);
        running.dedup_by_key(|member| member.id);
        let (deps, ..) = for_offline_use(&self.settings, self.dialer.tls())?;
        let Some(first) = found.first_entry_missing_from(&running, &self.settings.server, &deps).await else {
            return Ok(());
        };
        let loss = format!(
            "the cluster lacks this member's entries {first} to {}, which end at revision {} and may hold acknowledged writes",
            found.index, found.revision
        );
        if !self.is_forced {
            return Err(format!(
                "{loss}, so nothing was changed; to continue from them, see docs/disaster-recovery.md#undoing-a-recovery; to set \
                 them aside, add --force"
            ).into());
        }
        println!("Warning: {loss}.");
        Ok(())
    }

    /// Waits for a running peer, because the first member may still be starting.
    async fn find_cluster(&self, timeout: Duration) -> Result<Survey, Box<dyn Error>> {
        let (began, urls) = (Instant::now(), self.peer_urls());
        if urls.is_empty() {
            return Err("the configuration names no other member; list them with --initial-cluster".into());
        }
        let mut survey = Survey::take(urls.clone(), &self.dialer).await;
        if survey.clusters().is_empty() {
            println!("Waiting up to {timeout:?} for a running member.");
        }
        while survey.clusters().is_empty() && began.elapsed() < timeout {
            sleep(RETRY).await;
            survey = Survey::take(urls.clone(), &self.dialer).await;
        }
        survey.print();
        match &survey.clusters()[..] {
            [] => Err("no other member responds, so nothing was changed; start one, or see docs/disaster-recovery.md".into()),
            all if all.iter().any(|one| all.iter().any(|other| are_split(one, other))) => {
                Err("the peers run different clusters, so nothing was changed; stop those with the wrong data".into())
            }
            _ => Ok(survey),
        }
    }

    /// Asks for a replacement as `--auto-rejoin` does. The cluster calls back, so this listens on the peer URLs meanwhile.
    async fn apply(
        &self,
        cluster: &InitialCluster,
        place: &Member,
        timeout: Duration,
    ) -> Result<(InitialCluster, MemberId), Box<dyn Error>> {
        let (config, peer_urls, tls) = (&self.settings.server, final_urls(place), self.dialer.tls());
        let listeners =
            listen::bind("listen-peer-urls", &config.listen_peer_urls, self.settings.shares_ports).await?;
        let (deps, _, starting) = for_offline_use(&self.settings, tls)?;
        let others = cluster.members.values().map(final_urls).filter(|urls| *urls != peer_urls);
        let peers = Vec::from_iter(others.map(|urls| Member::new(MemberId(0), urls, false)));
        if peers.is_empty() {
            return Err(
                "the cluster's only member has this member's peer URLs; correct the configuration".into()
            );
        }
        let applicant =
            Applicant { peer_urls, nonce: seed(), request_timeout_ms: config.engine().request_timeout_ms };
        tokio::select! {
            biased;
            placed = applicant.apply(&peers, &*deps.transport, &*deps.clock) => Ok(placed),
            () = serve_repair(&listeners, tls, starting) => unreachable!("it serves until it is dropped"),
            () = sleep(timeout) => Err(format!(
                "the cluster gave this member no place within {timeout:?}, and its directory is unchanged; if a majority of the \
                 members is lost, see docs/disaster-recovery.md#quorum-loss"
            ).into()),
        }
    }
}
