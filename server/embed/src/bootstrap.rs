//! Starts a member whose data directory is empty or belongs to a removed member. It translates the flags for
//! [`Bootstrap`], asks the peers over HTTP, and words the refusals.

use crate::dependencies::seed;
use crate::founders::{ask, first_cluster, own_urls};
use crate::recover::replace_directory;
use detcd_engine::cluster::start::{self, Directory, Flags, Peer, Refusal};
use detcd_engine::config::Config;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::{self, InitialCluster};
use detcd_flags::{FirstMembers, Settings};
use detcd_frontend::peers;
use detcd_member::clock::RealClock;
use detcd_member::config::{InitialClusterState, JoinError, ServerConfig, sorted_texts};
use detcd_member::disk::wal::SEGMENT_BYTES;
use detcd_member::member::bootstrap::{Bootstrap, Place};
use detcd_member::member::{Deps, Member, MemberConfig, Options, StartError};
use detcd_member::peer::race::first_success;
use detcd_member::url::Url;
use detcd_net::dial::DialPeers;
use detcd_net::listen::Bound;
use detcd_net::{discovery, peer_urls};
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use tracing::{info, warn};

const NO_PEER_RESPONDS: &str = "cannot fetch cluster info from peer urls: could not retrieve cluster information from the \
     given URLs; start the other members of --initial-cluster first, or bootstrap a new cluster with \
     --initial-cluster-state=new";

const NO_CLUSTER_TO_TAKE_OVER: &str = "the data directory is empty, and a member with --take-over-client-urls never founds a cluster; \
     start the other members of --initial-cluster, or run `detcd recover join` (docs/disaster-recovery.md)";

/// Checks the settings that matter only to a member without data.
pub fn check_first_start(settings: &Settings) -> Result<(), String> {
    // etcd, too, ignores the setting once the directory has a member's data.
    if settings.is_v2_proxy {
        return Err("the settings ask for etcd's v2 proxy (ETCD_PROXY, or the key `proxy`), whose clients must not get a store of \
                    their own; run `detcd gateway` or `detcd grpc-proxy`, or remove the setting to start a member"
            .to_owned());
    }
    if settings.server.initial_cluster_state == InitialClusterState::New {
        crate::root_password::read(settings)?;
    }
    Ok(())
}

/// Starts the member in a new directory. `None` if the directory has changed, and must be examined again.
pub(crate) async fn start(
    settings: &Settings,
    directory: Directory<'static>,
    (options, deps): (Options, Deps),
    dialer: &DialPeers,
    listeners: &[Bound],
) -> Result<Option<Member>, Box<dyn Error>> {
    let is_empty = directory == Directory::Empty;
    if is_empty {
        check_first_start(settings)?;
    }
    let config = &if is_empty { discover(settings, dialer).await? } else { settings.server.clone() };
    let mut bootstrap = bootstrap(settings, config);
    // It would serve an empty cluster at the production addresses.
    let takes_over = !settings.take_over_client_urls.is_empty();
    if is_empty && config.initial_cluster_state == InitialClusterState::New && !takes_over {
        bootstrap.flags.founds = Some(first_cluster(config, settings.initial_witness.as_deref())?);
    }
    let survey = Survey::new(&bootstrap.flags, config, dialer);
    let announce = peers::serve_bootstrap(listeners, dialer.tls());
    let found = Box::pin(bootstrap.find_place(directory, &deps, |peer| survey.ask(peer), announce)).await;
    let Some(Place { cluster, me, is_founder, is_granted }) =
        found.map_err(|refusal| survey.explain(refusal, takes_over))?
    else {
        warn!(data_dir = %config.data_dir.display(), "a data directory has appeared; mount its volume before starting the member");
        return Ok(None);
    };
    if is_empty && settings.initial_witness.as_ref() == Some(&config.name) && !me.is_witness() {
        return Err(format!(
            "--initial-cluster-witness names this member, but the cluster has it as data member {me}; remove that, and run \
             `detcd ctl member add --witness`"
        ).into());
    }
    // The old member's WAL outlives the loss of its data directory.
    let has_wal =
        config.wal_dir.iter().any(|dir| dir.read_dir().is_ok_and(|mut names| names.next().is_some()));
    if !is_empty || is_granted && has_wal {
        return Box::pin(replace_directory(settings, dialer.tls(), (cluster, me))).await.map(|()| None);
    }
    crate::root_password::mark_first_start(settings)?;
    let config = MemberConfig {
        engine: Config { member: me, cluster: cluster.id, ..config.engine() },
        data_dir: config.data_dir.clone(),
        initial_cluster: cluster,
        wal_segment_bytes: SEGMENT_BYTES,
    };
    Ok(Some(if is_founder {
        options.start(config, deps, seed()).await?
    } else {
        options.join(config, deps, seed()).await?
    }))
}

/// Whether a member that has just learned of its removal restarts in order to rejoin.
pub(crate) fn may_return(
    settings: &Settings,
    me: MemberId,
    dialer: Arc<DialPeers>,
) -> impl Future<Output = bool> + use<> {
    let (bootstrap, config) = (bootstrap(settings, &settings.server), settings.server.clone());
    async move {
        let survey = Survey::new(&bootstrap.flags, &config, &dialer);
        bootstrap.may_return(me, |peer| survey.ask(peer)).await
    }
}

/// Fails if a member's directory does not belong to the member that the flags describe.
pub(crate) fn check_owner(settings: &Settings, member: &Member) -> Result<(), String> {
    let config = &settings.server;
    let peer_urls = sorted_texts(&config.initial_advertise_peer_urls);
    let flags = Flags { peer_urls, ..bootstrap(settings, config).flags };
    let directory = Directory::Replayed(member.handle().member_id(), member.membership());
    match start::decide(&flags, directory, &[]) {
        Some(start::Start::Refuse(Refusal::OtherMember { owner, configured })) => Err(format!(
            "data directory {} belongs to member {owner} ({name}), but --name and --initial-advertise-peer-urls are those of member \
             {configured}; attach this machine's own volume, or set --name={name} if that member has moved here (see \
             docs/disaster-recovery.md#volumes-and-disk-images)",
            config.data_dir.display(),
            name = member.membership()[&owner].name,
        )),
        _ => Ok(()),
    }
}

async fn discover(settings: &Settings, dialer: &DialPeers) -> Result<ServerConfig, Box<dyn Error>> {
    if settings.is_survivor {
        warn!(data_dir = %settings.server.data_dir.display(), "--force-new-cluster is ignored: the data directory is empty");
    }
    let config = discovery::listed(settings).await?;
    if let FirstMembers::InDns { domain, .. } = &settings.first_members
        && settings.peer_tls.settings.trusted_ca.is_none()
    {
        // An attacker who forges the records could present a valid certificate for another host.
        dialer.tls().expect_name(domain.trim_end_matches('.'));
    }
    Ok(config)
}

fn bootstrap(settings: &Settings, config: &ServerConfig) -> Bootstrap {
    let others = config.initial_cluster.iter().filter(|(name, _)| **name != config.name);
    let flags = Flags {
        name: config.name.clone(),
        peer_urls: own_urls(config),
        founds: None,
        is_strict: settings.is_strict_bootstrap,
        rejoins: settings.rejoins,
        is_survivor: settings.is_survivor,
    };
    Bootstrap {
        flags,
        peers: others
            .map(|(_, urls)| membership::Member::new(MemberId(0), sorted_texts(urls), false))
            .collect(),
        data_dir: config.data_dir.clone(),
        request_timeout_ms: config.engine().request_timeout_ms,
        nonce: seed(),
    }
}

/// Asks the members of `--initial-cluster` for their member lists.
struct Survey<'a> {
    flags: &'a Flags,
    config: &'a ServerConfig,
    dialer: &'a DialPeers,
    /// How the last list differed from `--initial-cluster`.
    mismatch: Mutex<Option<JoinError>>,
}

impl<'a> Survey<'a> {
    fn new(flags: &'a Flags, config: &'a ServerConfig, dialer: &'a DialPeers) -> Survey<'a> {
        Survey { flags, config, dialer, mismatch: Mutex::default() }
    }

    async fn ask(&self, peer: membership::Member) -> Peer {
        let mut listed = self.config.initial_cluster.values();
        let urls = listed.find(|urls| sorted_texts(urls) == peer.peer_urls).expect("the peer is configured");
        let attempts = urls.iter().map(|url| ask(url, self.dialer)).collect();
        match first_success(&RealClock::start(), attempts).await {
            Ok(Peer::Runs { cluster, has_data, .. }) => {
                Peer::Runs { listed_as: self.listed_as(&cluster).await, cluster, has_data }
            }
            Ok(peer) => peer,
            Err(errors) => {
                urls.iter().zip(errors).for_each(|(url, error)| self.log_failure(url, &error));
                Peer::Unreachable
            }
        }
    }

    async fn listed_as(&self, cluster: &InitialCluster) -> Option<MemberId> {
        // An applicant is placed by its own URLs alone, so it need not wait for DNS.
        if self.flags.rejoins {
            return None;
        }
        let mut config = self.config.clone();
        peer_urls::match_registered(&mut config, cluster).await;
        match config.member_of(cluster) {
            Ok(id) | Err(JoinError::HasStarted { id }) => Some(id),
            Err(mismatch) => {
                *self.mismatch.lock().unwrap_or_else(PoisonError::into_inner) = Some(mismatch);
                None
            }
        }
    }

    fn log_failure(&self, url: &Url, error: &str) {
        if self.flags.founds.is_none() {
            warn!(address = format!("{url}/members"), error, "failed to get cluster response");
        } else if self.flags.is_strict {
            warn!(address = %url, error, "waiting for every member of --initial-cluster to respond (--strict-bootstrap)");
        } else {
            info!(address = %url, error, "bootstrapping without a response from this peer");
        }
    }

    fn explain(&self, refusal: Refusal, takes_over: bool) -> Box<dyn Error> {
        match refusal {
            Refusal::HasStarted(id) => JoinError::HasStarted { id }.into(),
            Refusal::Removed(member) => {
                StartError::Removed { dir: self.config.data_dir.clone(), member }.into()
            }
            Refusal::Unlisted => {
                let mismatch = self.mismatch.lock().unwrap_or_else(PoisonError::into_inner).take();
                let silence = if takes_over { NO_CLUSTER_TO_TAKE_OVER } else { NO_PEER_RESPONDS };
                mismatch.map_or_else(|| silence.into(), Into::into)
            }
            Refusal::OtherMember { .. } | Refusal::Duplicate => {
                unreachable!("the directory has not been opened")
            }
        }
    }
}
