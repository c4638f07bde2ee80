//! `detcd recover join`.

use super::{DRY_RUN, Outcome, Peer, Recovery, decide};
use crate::config::{shell_word, sorted_texts};
use crate::member::StartError;
use crate::member::offline::Comparison;
use crate::repair::Applicant;
use crate::url::Url;
use detcd_engine::cluster::start::member_at;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::{InitialCluster, Member};
use detcd_engine::replacement::final_urls;
use std::error::Error;
use std::time::Duration;

const RETRY_MS: u64 = 500;

fn duration_ms(duration: Duration) -> u64 {
    duration.as_millis().min(u32::MAX.into()) as u64
}

impl Recovery<'_> {
    /// Replaces this member's directory with an empty one, and joins the running cluster. `timeout` applies
    /// separately to the wait for a peer and the wait for a member ID.
    pub fn join(&self, timeout: Duration) -> Outcome<'_> {
        Box::pin(async move {
            let found = self.found.as_ref().ok();
            self.accept(found.and_then(|found| decide::misplaced(&self.target, found)))
                .map_err(|error| format!("{error}, or add --force to set it aside"))?;
            let peers = self.await_peers(timeout).await?;
            let clusters = decide::one_cluster(&peers)?;
            let is_member =
                !self.is_restoring && found.is_some_and(|found| decide::is_member(found, &clusters));
            let comparisons = self.compare_histories(&clusters).await?;
            // The ID is insufficient, because another history can have a member with the same one.
            let has_forked = comparisons.iter().any(|it| matches!(it, Comparison::Lacks(_)));
            let is_rejected =
                comparisons.contains(&Comparison::Rejected) && !comparisons.contains(&Comparison::Complete);
            if is_member && is_rejected {
                self.accept(found.and_then(decide::other_directory))?;
            } else if is_member && !has_forked && !self.is_forced {
                return self.leave_as_is("It is already a member, so nothing was changed. Start it. If it then reports missing entries or wrong data, add --force.".to_owned()).await;
            }
            self.require_nothing_lost(&comparisons)?;
            let (cluster, place) = self.find_place(&clusters).await?;
            // Request a replacement only if some member has started. A newly restored cluster cannot commit
            // one, because it needs this member's vote.
            let applies = clusters.iter().flat_map(|it| it.members.values()).any(Member::has_started);
            if is_member && !applies {
                return Err(
                    "this member may have voted, and the cluster has no quorum to replace it; start it"
                        .into(),
                );
            }
            self.host.print(&format!(
                "Plan: take the place of member {} in cluster {}, and fetch the data from its leader.",
                place.id, cluster.id
            ));
            if self.is_dry_run {
                return Ok(DRY_RUN.to_owned());
            }
            let me = self.replace(async |swap| {
                // Create the directory first, so that a full or read-only disk fails the command before the
                // cluster removes the old member.
                swap.create_joining(cluster.clone(), place.id).await?;
                if !applies {
                    return Ok(place.id);
                }
                let (cluster, me) = self.apply(cluster, place, timeout).await?;
                swap.create_joining(cluster, me).await.map(|()| me)
            });
            Ok(format!("Done. Start this member, which now has the ID {}.", me.await?))
        })
    }

    /// Waits for a running peer, because the first member may still be starting.
    async fn await_peers(&self, timeout: Duration) -> Result<Vec<(Url, Peer)>, Box<dyn Error>> {
        let (clock, urls) = (self.host.deps(None)?.clock, self.other_urls());
        if urls.is_empty() {
            return Err("the configuration names no other member; list them with --initial-cluster".into());
        }
        let none_runs = |peers: &[(Url, Peer)]| !peers.iter().any(|(_, peer)| matches!(peer, Peer::Runs(_)));
        let deadline = clock.now().plus_ms(duration_ms(timeout));
        let mut peers = self.survey(urls.clone()).await;
        if none_runs(&peers) {
            self.host.print(&format!("Waiting up to {timeout:?} for a running member."));
        }
        while none_runs(&peers) && clock.now() < deadline {
            clock.sleep_until(clock.now().plus_ms(RETRY_MS)).await;
            peers = self.survey(urls.clone()).await;
        }
        self.print_peers(&peers);
        Ok(peers)
    }

    /// Compares this directory's history with that of each other member. A restored cluster is exempt: it has
    /// another ID, and is expected to lack later writes.
    async fn compare_histories(
        &self,
        clusters: &[&InitialCluster],
    ) -> Result<Vec<Comparison>, Box<dyn Error>> {
        let Some(found) = self.found.as_ref().ok().filter(|found| found.has_data) else {
            return Ok(Vec::new());
        };
        let members =
            clusters.iter().filter(|it| it.id == found.cluster.id).flat_map(|it| it.members.values());
        let mut others =
            Vec::from_iter(members.filter(|it| it.id != found.member && it.has_started()).cloned());
        others.sort_by_key(|member| member.id);
        others.dedup_by_key(|member| member.id);
        Ok(found.compare_with(&others, &self.target, &self.host.deps(None)?).await)
    }

    /// Checks that the cluster has all of this member's entries, and warns if no member can tell.
    fn require_nothing_lost(&self, comparisons: &[Comparison]) -> Result<(), Box<dyn Error>> {
        let may_have_writes = match &self.found {
            Ok(found) => {
                self.accept(decide::data_loss_risk(found, comparisons))?;
                found.has_data && !found.is_unused
            }
            Err(error) => !matches!(error, StartError::NotBegun { .. }),
        };
        let is_compared =
            comparisons.iter().any(|it| matches!(it, Comparison::Complete | Comparison::Lacks(_)));
        if may_have_writes && !is_compared {
            self.host.print("Warning: the cluster cannot compare histories with this member, which may have writes that it lacks.");
        }
        Ok(())
    }

    async fn find_place<'c>(
        &self,
        clusters: &[&'c InitialCluster],
    ) -> Result<(&'c InitialCluster, &'c Member), String> {
        let own = self.host.registered_urls(clusters[0]).await;
        clusters.iter().find_map(|cluster| Some((*cluster, member_at(cluster, &own)?))).ok_or_else(|| {
            let urls = sorted_texts(&self.target.advertised_urls).join(",");
            if clusters.iter().any(|cluster| member_at(cluster, &sorted_texts(&self.target.advertised_urls)).is_some()) {
                return format!(
                    "--initial-cluster does not list this member at {urls}, its --initial-advertise-peer-urls; correct it"
                );
            }
            let [name, urls] = [&self.target.engine.name, &urls].map(|text| shell_word(text.as_bytes()));
            format!(
                "the cluster has no member at {urls}; first run `detcd ctl member add {name} --peer-urls {urls}`, or \
                 `detcd ctl member replace {name} --peer-urls {urls}` if its address has changed"
            )
        })
    }

    /// Requests a replacement as `--auto-rejoin` does. The cluster calls back, so this listens on the peer
    /// URLs in the meantime.
    async fn apply(
        &self,
        cluster: &InitialCluster,
        place: &Member,
        timeout: Duration,
    ) -> Result<(InitialCluster, MemberId), Box<dyn Error>> {
        let ((deps, serving), peer_urls) = (self.host.listen().await?, final_urls(place));
        let others = cluster.members.values().map(final_urls).filter(|urls| *urls != peer_urls);
        let peers = Vec::from_iter(others.map(|urls| Member::new(MemberId(0), urls, false)));
        if peers.is_empty() {
            return Err(
                "the cluster's only member has this member's peer URLs; correct the configuration".into()
            );
        }
        let (nonce, request_timeout_ms) = (self.host.seed(), self.target.engine.request_timeout_ms);
        let applicant = Applicant { peer_urls, nonce, request_timeout_ms };
        let too_late = deps.clock.sleep_until(deps.clock.now().plus_ms(duration_ms(timeout)));
        tokio::select! {
            biased;
            placed = applicant.apply(&peers, &*deps.transport, &*deps.clock) => Ok(placed),
            () = serving => unreachable!("it serves until it is dropped"),
            () = too_late => Err(format!(
                "the cluster gave this member no place within {timeout:?}, and its directory is unchanged; if a majority of the \
                 members is lost, see docs/disaster-recovery.md#quorum-loss"
            ).into()),
        }
    }
}
