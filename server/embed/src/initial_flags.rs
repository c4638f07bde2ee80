//! Warns about `initial-*` flags that differ from the stored state. They apply only when a member bootstraps or
//! joins a cluster and are ignored afterwards, as in etcd, so a differing value does not have the effect that the
//! operator expects.

use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::membership::{Member, cluster_id, member_id};
use detcd_member::config::{ServerConfig, listed, sorted_texts};
use std::collections::{BTreeMap, BTreeSet};
use tracing::warn;

/// A flag that was ignored.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Ignored {
    flag: &'static str,
    given: String,
    stored: String,
}

impl Ignored {
    pub(crate) fn warn(&self) {
        let Ignored { flag, given, stored } = self;
        warn!(
            flag = format!("--{flag}"),
            given, stored, "ignored a flag that differs from the value stored in the data directory"
        );
    }
}

/// What differs, of the flags that were given. Nothing does right after a first start: what is stored follows from them.
/// Once members were added or removed, the flags of every first start are out of date, and nobody expects them to count.
///
/// Names are not compared, as each member publishes its own at every start. The token itself is not stored, but the ids
/// that were derived from it are: they tell of it as long as the members are those that founded the cluster.
pub(crate) fn ignored(
    config: &ServerConfig,
    flags_given: &BTreeSet<&'static str>,
    (cluster, me): (ClusterId, MemberId),
    membership: &BTreeMap<MemberId, Member>,
) -> Vec<Ignored> {
    let sorted = |member: &Member| {
        let mut urls = member.peer_urls.clone();
        urls.sort();
        urls
    };
    let own_urls = membership.get(&me).map(sorted).unwrap_or_default();
    let mut ignored = Vec::new();
    let mut differs = |flag: &'static str, given: String, stored: String| {
        if flags_given.contains(flag) {
            ignored.push(Ignored { flag, given, stored });
        }
    };
    let given_members: BTreeSet<Vec<String>> =
        config.initial_cluster.values().map(|urls| sorted_texts(urls)).collect();
    let stored_members: BTreeSet<Vec<String>> = membership.values().map(sorted).collect();
    let are_founders = cluster_id(membership.keys().copied()) == cluster;
    if are_founders && given_members != stored_members {
        differs("initial-cluster", given_list(config), listed(membership.values()));
    }
    let token = &config.initial_cluster_token;
    if are_founders && !membership.values().any(|member| member_id(&sorted(member), token) == member.id) {
        let stored = format!(
            "cluster {cluster} and member {me}, created with a different token or with peer URLs that \
             have since changed"
        );
        differs("initial-cluster-token", token.clone(), stored);
    }
    let advertised = sorted_texts(&config.initial_advertise_peer_urls);
    // A member that was found by DNS is known by its record's URL, whatever it advertised.
    if advertised != own_urls && !flags_given.contains("discovery-srv") {
        differs("initial-advertise-peer-urls", advertised.join(","), own_urls.join(","));
    }
    ignored
}

/// As `--initial-cluster` has it.
fn given_list(config: &ServerConfig) -> String {
    let pairs =
        config.initial_cluster.iter().flat_map(|(name, urls)| urls.iter().map(move |url| (name, url)));
    pairs.map(|(name, url)| format!("{name}={url}")).collect::<Vec<_>>().join(",")
}
