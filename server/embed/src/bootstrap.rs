//! Starts a member whose data directory is empty. Depending on `--initial-cluster-state`, it bootstraps a cluster or joins one.

use detcd_engine::cluster::start::{self, Founder, Peer, Start};
use detcd_engine::config::Config;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::{self, InitialCluster, member_id};
use detcd_engine::random::Random;
use detcd_flags::{FirstMembers, Settings};
use detcd_frontend::peers;
use detcd_member::clock::RealClock;
use detcd_member::config::{InitialClusterState, JoinError, ServerConfig, sorted_texts};
use detcd_member::disk::data_dir::DataDir;
use detcd_member::disk::wal::SEGMENT_BYTES;
use detcd_member::member::{Applicant, Deps, Member, MemberConfig, Options};
use detcd_member::peer::grpc::Dial;
use detcd_member::peer::race::first_success;
use detcd_member::url::Url;
use detcd_net::dial::DialPeers;
use detcd_net::listen::Bound;
use detcd_net::members::peer_at;
use detcd_net::{discovery, peer_urls};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::error::Error;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

/// Between two requests to a founder that `--strict-bootstrap` waits for.
const RETRY: Duration = Duration::from_secs(1);

/// Starts the member in a new directory. `None` if a data directory has appeared meanwhile, as on a volume that was mounted late.
pub(crate) async fn first_start(
    settings: &Settings,
    options: Options,
    deps: Deps,
    dialer: &DialPeers,
    listeners: &[Bound],
    seed: u64,
) -> Result<Option<Member>, Box<dyn Error>> {
    let config = &discovery::listed(settings).await?;
    if let FirstMembers::InDns { domain, .. } = &settings.first_members
        && settings.peer_tls.settings.trusted_ca.is_none()
    {
        // Whoever could forge the records could show a good certificate of their own host.
        dialer.tls().expect_name(domain.trim_end_matches('.'));
    }
    let appears = async {
        while !matches!(DataDir::is_begun(&*deps.disk, &config.data_dir).await, Ok(true)) {
            sleep(RETRY).await;
        }
    };
    let Place { cluster, me, is_founder } = tokio::select! {
        biased;
        place = Box::pin(find_place(settings, config, &deps, dialer, listeners, seed)) => place?,
        () = appears => return Ok(None),
    };
    let config = MemberConfig {
        engine: Config { member: me, cluster: cluster.id, ..config.engine() },
        data_dir: config.data_dir.clone(),
        initial_cluster: cluster,
        wal_segment_bytes: SEGMENT_BYTES,
    };
    Ok(Some(if is_founder {
        options.start(config, deps, seed).await?
    } else {
        options.join(config, deps, seed).await?
    }))
}

struct Place {
    cluster: InitialCluster,
    me: MemberId,
    is_founder: bool,
}

async fn find_place(
    settings: &Settings,
    config: &ServerConfig,
    deps: &Deps,
    dialer: &DialPeers,
    listeners: &[Bound],
    seed: u64,
) -> Result<Place, Box<dyn Error>> {
    if config.initial_cluster_state == InitialClusterState::New {
        let (cluster, me) = first_cluster(config, settings.initial_witness.as_deref())?;
        let (is_strict, rejoins) = (settings.is_strict_bootstrap, settings.rejoins);
        let founder =
            Founder { cluster: cluster.id, member: me, peer_urls: own_urls(config), is_strict, rejoins };
        let start = tokio::select! {
            biased;
            start = ask_founders(&founder, config, dialer) => start,
            () = peers::serve_bootstrap(listeners, dialer.tls()) => unreachable!("it serves until it is dropped"),
        };
        match start {
            Start::Found => return Ok(Place { cluster, me, is_founder: true }),
            Start::Fetch(cluster) => return Ok(Place { cluster, me, is_founder: false }),
            Start::Refuse => return Err(JoinError::HasStarted { id: me }.into()),
            Start::Join => {}
        }
    }
    let (cluster, me) = match settings.rejoins {
        true => {
            info!(
                "the data directory is empty; asking the other members for a place in their cluster (--auto-rejoin)"
            );
            rejoined_cluster(config, deps, Random::new(seed).next_u64()).await
        }
        false => running_cluster(config, dialer).await?,
    };
    if settings.initial_witness.as_ref() == Some(&config.name) && !me.is_witness() {
        return Err(format!(
            "--initial-cluster-witness names this member, but the cluster has it as data member {me}; remove that, and run \
             `detcd ctl member add --witness`"
        ).into());
    }
    Ok(Place { cluster, me, is_founder: false })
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

pub(crate) async fn rejoined_cluster(
    config: &ServerConfig,
    deps: &Deps,
    nonce: u64,
) -> (InitialCluster, MemberId) {
    let others = config.initial_cluster.iter().filter(|(name, _)| **name != config.name);
    let peers: Vec<_> =
        others.map(|(_, urls)| membership::Member::new(MemberId(0), sorted_texts(urls), false)).collect();
    let peer_urls = own_urls(config);
    let applicant = Applicant { peer_urls, nonce, request_timeout_ms: config.engine().request_timeout_ms };
    let (cluster, me) = applicant.apply(&peers, &*deps.transport, &*deps.clock).await;
    info!(member = %me, cluster = %cluster.id, "joining a running cluster");
    (cluster, me)
}

/// The peer URLs of the others.
pub(crate) fn others(config: &ServerConfig) -> Vec<Url> {
    let others = config.initial_cluster.iter().filter(|(name, _)| **name != config.name);
    let mut urls: Vec<Url> = others.flat_map(|(_, urls)| urls.clone()).collect();
    urls.sort();
    urls
}

pub(crate) fn own_urls(config: &ServerConfig) -> Vec<String> {
    config.initial_cluster.get(&config.name).map(|urls| sorted_texts(urls)).unwrap_or_default()
}

/// Collects responses until they suffice for a decision.
async fn ask_founders(founder: &Founder, config: &ServerConfig, dialer: &DialPeers) -> Start {
    let others = config.initial_cluster.iter().filter(|(name, _)| **name != config.name);
    let responses: FuturesUnordered<_> =
        others.map(|(_, urls)| ask_founder(urls, founder.is_strict, dialer)).collect();
    let (mut peers, mut responses) = (vec![Peer::Pending; responses.len()], responses.enumerate());
    loop {
        if let Some(start) = founder.decide(&peers) {
            return start;
        }
        let (place, peer) =
            responses.next().await.expect("a decision waits only for a peer that is still being asked");
        peers[place] = peer;
    }
}

/// The member that a cluster has at this member's peer URLs.
pub(crate) fn place_in<'a>(
    cluster: &'a InitialCluster,
    config: &ServerConfig,
) -> Option<&'a membership::Member> {
    start::member_at(cluster, &own_urls(config))
}

async fn ask_founder(urls: &[Url], is_strict: bool, dialer: &DialPeers) -> Peer {
    loop {
        let attempts = urls.iter().map(|url| ask(url, dialer)).collect();
        let errors = match first_success(&RealClock::start(), attempts).await {
            Ok(peer) => return peer,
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
            return Peer::Unreachable;
        }
        sleep(RETRY).await;
    }
}

pub(crate) async fn ask(url: &Url, dialer: &DialPeers) -> Result<Peer, String> {
    let response = timeout(dialer.setup_timeout(), peer_at(url.clone(), dialer)).await;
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
        Ok(Peer::Runs { cluster, .. }) => cluster,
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
