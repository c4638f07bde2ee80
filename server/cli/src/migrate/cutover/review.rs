//! The checks of a cutover that change nothing, and the plan that the operator confirms.

use super::members::Members;
use super::{Options, addresses};
use crate::migrate::gate::{self, Claim};
use crate::remote::cluster::Endpoints;
use crate::remote::error::Error;
use detcd_engine::cutover::Direction;
use futures_util::future::try_join_all;

/// Both clusters, as a review has found them.
pub(super) struct Reviewed {
    pub(super) source: Members,
    pub(super) target: Members,
    /// Whether detcd has `--take-over-client-urls`.
    pub(super) takes_over: bool,
}

impl Reviewed {
    /// `claim` is the one that the run would take.
    pub(super) async fn check(
        from: &Endpoints,
        [source, target]: [Members; 2],
        claim: Claim,
    ) -> Result<Reviewed, Error> {
        if source.cluster_id == target.cluster_id {
            return Err(Error::Fatal(format!(
                "both clusters have the ID {:x}, and clients such as Patroni would reject the new one; restore the target \
                 with another --initial-cluster-token",
                source.cluster_id
            )));
        }
        for cluster in [source.any(), target.any()] {
            if let Some(alarm) = cluster.alarms().await?.iter().find(|alarm| !claim.supersedes(alarm)) {
                return Err(Error::Fatal(format!(
                    "{} has a {} alarm for member {:x}; remove its cause and disarm it",
                    cluster.name,
                    alarm.alarm().as_str_name(),
                    alarm.member_id
                )));
            }
        }
        let gated = if claim.direction == Direction::Forward { &target } else { &source };
        let reports =
            try_join_all(gated.all.iter().map(|member| gate::require(&member.cluster, None))).await?;
        let without =
            gated.all.iter().zip(&reports).find(|(_, report)| report.member.take_over_urls.is_empty());
        let takes_over = reports.iter().any(|report| !report.member.take_over_urls.is_empty());
        if let Some((member, _)) = without.filter(|_| takes_over || claim.direction == Direction::Back) {
            let name = &member.listed.name;
            return Err(Error::Fatal(format!(
                "member {name} of detcd has no --take-over-client-urls; restart it with that flag"
            )));
        }
        if takes_over && claim.direction == Direction::Forward {
            addresses::check_pairs(from, &source, &target).await?;
        }
        Ok(Reviewed { source, target, takes_over })
    }

    pub(super) fn plan(&self, direction: Direction, options: &Options) -> String {
        let (source_id, target_id) = (self.source.cluster_id, self.target.cluster_id);
        let gated = if direction == Direction::Forward { &self.target } else { &self.source };
        let urls = gated.all.iter().flat_map(|member| &member.listed.client_ur_ls);
        let urls = Vec::from_iter(urls.map(String::as_str)).join(", ");
        let command = |command: &Option<String>| command.clone().unwrap_or_default();
        let steps = match direction {
            Direction::Forward => [
                "fence the source with a CORRUPT alarm; writes fail from here on".to_owned(),
                format!("stop the source with: {}", command(&options.stop_command)),
                match self.takes_over {
                    true => format!("open the target at {urls}; this cannot be aborted"),
                    false => "open the target; this cannot be aborted. It takes over no addresses, so nothing but that \
                              command keeps the source stopped, and you must redirect the clients"
                        .to_owned(),
                },
            ],
            Direction::Back => [
                "close the source and disconnect its clients".to_owned(),
                "make the source a shadow, which frees its addresses; this cannot be aborted".to_owned(),
                format!("restart the target at {urls} with: {}", command(&options.start_command)),
            ],
        };
        let [pause, second, third] = steps;
        format!(
            "plan to switch from cluster {source_id:x} to cluster {target_id:x}:\n  1. compare both, copy users and roles, and replay until the lag is \
             below {:?}\n  2. {pause}\n  3. replay the last revisions\n  4. {second}\n  5. {third}",
            options.lag_max
        )
    }
}

/// How long etcd waits at startup for each member that is starting too, with the `InitialCorruptCheck` gate.
const CORRUPT_CHECK_SECS: usize = 7;

/// What the plan of a switch back must say about etcd's restart.
pub(super) async fn restart_warning(endpoints: &Endpoints, etcd: &Members) -> Option<String> {
    let url = &etcd.any().url;
    let metrics = endpoints.metrics(url).await.unwrap_or_default();
    let is_gate_on = |line: &str| line.contains("name=\"InitialCorruptCheck\"") && line.ends_with(" 1");
    let flag =
        addresses::command_line(endpoints, url).await.flags.remove("experimental-initial-corrupt-check");
    let is_on = metrics.lines().any(is_gate_on) || flag.is_some_and(|value| value == "true");
    let extra_secs = CORRUPT_CHECK_SECS * (etcd.all.len() - 1);
    (is_on && extra_secs > 0).then(|| {
        format!(
            "warning: the target has InitialCorruptCheck, so its restart may pause the clients for about {} s, plus the time to \
             hash its data; --step-timeout must be longer. Disable that check to avoid this",
            extra_secs + 3
        )
    })
}
