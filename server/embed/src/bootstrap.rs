//! Starts a member whose data directory is empty. Depending on `--initial-cluster-state`, it bootstraps a cluster or joins one.

use detcd_engine::config::Config;
use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::membership::{self, InitialCluster, member_id};
use detcd_engine::random::Random;
use detcd_engine::replacement::final_urls;
use detcd_flags::{FirstMembers, Settings};
use detcd_frontend::peers;
use detcd_member::clock::RealClock;
use detcd_member::config::{InitialClusterState, JoinError, ServerConfig, has_started, sorted_texts};
use detcd_member::disk::wal::SEGMENT_BYTES;
use detcd_member::member::{Applicant, Deps, Member, MemberConfig, Options};
use detcd_member::peer::grpc::Dial;
use detcd_member::peer::race::first_success;
use detcd_member::url::Url;
use detcd_net::dial::DialPeers;
use detcd_net::listen::Bound;
use detcd_net::members::members_at;
use detcd_net::{discovery, peer_urls};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::error::Error;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

/// Between two requests to a founder that `--strict-bootstrap` waits for.
const RETRY: Duration = Duration::from_secs(1);

/// Starts the member in a new directory. `seed` as in `member::start`.
pub(crate) async fn first_start(
    settings: &Settings,
    options: Options,
    deps: Deps,
    dialer: &DialPeers,
    listeners: &[Bound],
    seed: u64,
) -> Result<Member, Box<dyn Error>> {
    let config = &discovery::listed(settings).await?;
    if let FirstMembers::InDns { domain, .. } = &settings.first_members
        && settings.peer_tls.settings.trusted_ca.is_none()
    {
        // Whoever could forge the records could show a good certificate of their own host.
        dialer.tls().expect_name(domain.trim_end_matches('.'));
    }
    let begin = |(initial_cluster, me): (InitialCluster, MemberId)| MemberConfig {
        engine: Config { member: me, cluster: initial_cluster.id, ..config.engine() },
        data_dir: config.data_dir.clone(),
        initial_cluster,
        wal_segment_bytes: SEGMENT_BYTES,
    };
    if config.initial_cluster_state == InitialClusterState::New {
        let (cluster, me) = first_cluster(config, settings.initial_witness.as_deref())?;
        let is_founder = tokio::select! {
            biased;
            is_founder = is_founder(config, (cluster.id, me), settings.is_strict_bootstrap, dialer) => is_founder,
            () = peers::serve_bootstrap(listeners, dialer.tls()) => unreachable!("it serves until it is dropped"),
        };
        if is_founder.or_else(|lost| if settings.rejoins { Ok(false) } else { Err(lost) })? {
            return Ok(options.start(begin((cluster, me)), deps, seed).await?);
        }
    }
    let (cluster, me) = match settings.rejoins {
        true => rejoined_cluster(config, &deps, Random::new(seed).next_u64()).await,
        false => running_cluster(config, dialer).await?,
    };
    if settings.initial_witness.as_ref() == Some(&config.name) && !me.is_witness() {
        return Err(format!(
            "--initial-cluster-witness names this member, but the cluster has it as data member {me}; remove that, and run \
             `detcd ctl member add --witness`"
        ).into());
    }
    Ok(options.join(begin((cluster, me)), deps, seed).await?)
}

pub(crate) fn first_cluster(
    config: &ServerConfig,
    witness: Option<&str>,
) -> Result<(InitialCluster, MemberId), Box<dyn Error>> {
    let (cluster, me) = config.first_cluster()?;
    let Some(name) = witness else { return Ok((cluster, me)) };
    let witness = member_id(&sorted_texts(&config.initial_cluster[name]), &config.initial_cluster_token);
    Ok((cluster.with_witness(witness), if me == witness { me.to_witness() } else { me }))
}

async fn rejoined_cluster(config: &ServerConfig, deps: &Deps, nonce: u64) -> (InitialCluster, MemberId) {
    info!(
        "the data directory is empty; asking the other members for a place in their cluster (--auto-rejoin)"
    );
    let others = config.initial_cluster.iter().filter(|(name, _)| **name != config.name);
    let peers: Vec<_> =
        others.map(|(_, urls)| membership::Member::new(MemberId(0), sorted_texts(urls), false)).collect();
    let peer_urls = sorted_texts(&config.initial_cluster[&config.name]);
    let applicant = Applicant { peer_urls, nonce, request_timeout_ms: config.engine().request_timeout_ms };
    let (cluster, me) = applicant.apply(&peers, &*deps.transport, &*deps.clock).await;
    info!(member = %me, cluster = %cluster.id, "joining a running cluster");
    (cluster, me)
}

/// The peer URLs of the others.
fn others(config: &ServerConfig) -> Vec<Url> {
    let others = config.initial_cluster.iter().filter(|(name, _)| **name != config.name);
    let mut urls: Vec<Url> = others.flat_map(|(_, urls)| urls.clone()).collect();
    urls.sort();
    urls
}

/// Asks the other founders whether the cluster exists. Without this check, a majority that lost its data would bootstrap an
/// empty cluster. With `is_strict`, every founder must respond. `false` means that this member has to join their cluster.
///
/// # Errors
/// The cluster knows this member, so it has lost its data directory.
async fn is_founder(
    config: &ServerConfig,
    (cluster_id, me): (ClusterId, MemberId),
    is_strict: bool,
    dialer: &DialPeers,
) -> Result<bool, JoinError> {
    let others = config.initial_cluster.iter().filter(|(name, _)| **name != config.name);
    let mut responses: FuturesUnordered<_> =
        others.map(|(_, urls)| ask_founder(urls, is_strict, dialer)).collect();
    while let Some(response) = responses.next().await {
        let Some(cluster) = response else { continue };
        if cluster.members.get(&me).is_some_and(has_started) {
            return Err(JoinError::HasStarted { id: me });
        }
        // If this cluster has removed the ID, the old flags are being used for its replacement.
        let must_join = match cluster.id == cluster_id {
            true => !cluster.members.contains_key(&me),
            false => is_strict || awaits(&cluster, config),
        };
        if must_join {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The member that a cluster has at this member's peer URLs.
pub(crate) fn place_in<'a>(
    cluster: &'a InitialCluster,
    config: &ServerConfig,
) -> Option<&'a membership::Member> {
    let own = sorted_texts(config.initial_cluster.get(&config.name)?);
    cluster.members.values().find(|member| final_urls(member).iter().any(|url| own.contains(url)))
}

/// Whether a cluster has added or replaced this member since it was founded. After a restore, its ID is not that of the flags.
fn awaits(cluster: &InitialCluster, config: &ServerConfig) -> bool {
    membership::cluster_id(cluster.members.keys().copied()) != cluster.id
        && place_in(cluster, config).is_some_and(|place| !has_started(place))
}

async fn ask_founder(urls: &[Url], is_strict: bool, dialer: &DialPeers) -> Option<InitialCluster> {
    loop {
        let attempts = urls.iter().map(|url| ask(url, dialer)).collect();
        let errors = match first_success(&RealClock::start(), attempts).await {
            Ok(cluster) => return cluster,
            Err(errors) => errors,
        };
        for (url, error) in urls.iter().zip(errors) {
            if is_strict {
                warn!(address = %url, error, "waiting for every member of --initial-cluster to respond (--strict-bootstrap)");
            } else {
                info!(address = %url, error, "bootstrapping without a response from this peer");
            }
        }
        if !is_strict {
            return None;
        }
        sleep(RETRY).await;
    }
}

pub(crate) async fn ask(url: &Url, dialer: &DialPeers) -> Result<Option<InitialCluster>, String> {
    let response = timeout(dialer.setup_timeout(), members_at(url.clone(), dialer)).await;
    response
        .map_err(|_| format!("no response within {:?}", dialer.setup_timeout()))?
        .map_err(|error| error.to_string())
}

/// The cluster that this member was added to, and its ID there. A lagging peer may not know of the addition, so the others
/// are asked too.
async fn running_cluster(
    config: &ServerConfig,
    dialer: &DialPeers,
) -> Result<(InitialCluster, MemberId), Box<dyn Error>> {
    let attempts = others(config).into_iter().map(|url| cluster_at(url, config, dialer)).collect();
    match first_success(&RealClock::start(), attempts).await {
        Ok(verdict) => Ok(verdict?),
        Err(mismatches) => Err(mismatches.into_iter().flatten().last().map_or_else(
            || {
                "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs; start \
                 the other members of --initial-cluster first, or bootstrap a new cluster with --initial-cluster-state=new"
                    .into()
            },
            Into::into,
        )),
    }
}

/// The inner result is final. The outer error, a mismatch or `None` without a member list, means that another peer may know more.
async fn cluster_at(
    url: Url,
    config: &ServerConfig,
    dialer: &DialPeers,
) -> Result<Result<(InitialCluster, MemberId), JoinError>, Option<JoinError>> {
    let address = format!("{url}/members");
    let cluster = match ask(&url, dialer).await {
        Ok(Some(cluster)) => cluster,
        failed => {
            let error = failed.err().unwrap_or_else(|| "that member has no data yet".to_owned());
            warn!(address, error, "failed to get cluster response");
            return Err(None);
        }
    };
    let mut config = config.clone();
    peer_urls::match_registered(&mut config, &cluster).await;
    match config.member_of(&cluster) {
        Ok(me) => {
            info!(member = %me, cluster = %cluster.id, address, "joining a running cluster");
            Ok(Ok((cluster, me)))
        }
        Err(started @ JoinError::HasStarted { .. }) => Ok(Err(started)),
        Err(mismatch) => Err(Some(mismatch)),
    }
}
