//! Starts a member from its data directory.

use crate::dependencies::{dependencies, seed};
use crate::recover::standalone;
use crate::{bootstrap, initial_flags, memory_budget, restore};
use detcd_flags::{FirstMembers, Settings};
use detcd_frontend::peers::serve_repair;
use detcd_member::disk::wal::SEGMENT_BYTES;
use detcd_member::disk::{Disk, log_dir};
use detcd_member::member::bootstrap::examine;
use detcd_member::member::recover::swap;
use detcd_member::member::{Deps, Member, Options};
use detcd_member::metrics::Metrics;
use detcd_net::dial::DialPeers;
use detcd_net::listen::Bound;
use detcd_net::peer_urls;
use detcd_net::tls::Tls;
use futures_util::future::LocalBoxFuture;
use std::error::Error;
use std::sync::Arc;
use tracing::{info, warn};

type MemberWithDialer = (Member, Arc<DialPeers>);

/// Starts the member, and returns it with the dialer of its peers.
pub(crate) fn start<'a>(
    settings: &'a mut Settings,
    disk: Arc<dyn Disk>,
    metrics: Metrics,
    peer_tls: &'a Arc<Tls>,
    peer_listeners: &'a [Bound],
    may_restart: bool,
) -> LocalBoxFuture<'a, Result<MemberWithDialer, Box<dyn Error>>> {
    Box::pin(async move {
        swap::prepare_start(&*disk, &settings.server.data_dir)
            .await
            .map_err(|error| error as Box<dyn Error>)?;
        standalone::make_way(settings, &*disk, peer_tls).await?;
        if !settings.server.data_dir.join("member/meta").exists() {
            peer_urls::match_advertised(&mut settings.server, peer_urls::RESOLVE_MAX).await;
        }
        let config = &settings.server;
        Box::pin(restore::etcd_directory::convert_if_etcd(config, seed())).await?;
        let (deps, dialer, starting) = dependencies(settings, disk, metrics, peer_tls)?;
        let options = member_options(settings, may_restart);
        let member = tokio::select! {
            biased;
            member = Box::pin(restart_or_bootstrap(settings, options, deps, &dialer, peer_listeners)) => member?,
            () = serve_repair(peer_listeners, peer_tls, starting) => unreachable!("it serves until it is dropped"),
        };
        crate::placeholder::create(&config.data_dir);
        let ids = (member.handle().cluster_id(), member.handle().member_id());
        for ignored in initial_flags::ignored(config, &settings.flags_given, ids, member.membership()) {
            ignored.warn();
        }
        if ids.1.is_witness() {
            info!("this member is a witness: it votes, but stores no data and serves no clients");
        } else if settings.initial_witness.as_ref() == Some(&config.name) {
            warn!(
                "--initial-cluster-witness is ignored: this is a data member; remove it, and add a witness instead"
            );
        }
        match (ids.1.is_witness(), peer_tls.has_witness_mark()) {
            (true, Some(false)) => warn!(
                "this witness's peer certificate is not marked, so it is not always restricted; see docs/witness.md#security"
            ),
            (false, Some(true)) => warn!(
                "this data member has a witness's peer certificate, which its peers reject; issue one without --witness"
            ),
            _ => {}
        }
        let wal_dir = config.wal_dir.as_deref();
        if let Some(found) = wal_dir.and_then(|wal_dir| log_dir::found_elsewhere(&config.data_dir, wal_dir)) {
            warn!(wal_dir = %found.display(), "--wal-dir is ignored: this member's WAL is already in another directory");
        }
        Ok((member, dialer))
    })
}

fn member_options(settings: &Settings, may_restart: bool) -> Options {
    let mut options = Options::default();
    options.may_restart = may_restart;
    options.memory_budget_bytes = memory_budget::choose(settings);
    options.catch_up_entries =
        settings.flags_given.contains("snapshot-catchup-entries").then_some(settings.catchup_entries);
    options.leader_priority = settings.leader_priority;
    options.compacts_on_pressure = settings.compacts_on_pressure;
    options.is_on_standby = detcd_frontend::standby::is_marked(&settings.server.data_dir);
    options
}

/// The bootstrap flags apply only if the data directory is empty.
async fn restart_or_bootstrap(
    settings: &Settings,
    options: Options,
    deps: Deps,
    dialer: &DialPeers,
    peer_listeners: &[Bound],
) -> Result<Member, Box<dyn Error>> {
    let config = &settings.server;
    while let Some(directory) = examine(&*deps.disk, &config.data_dir).await? {
        let started = bootstrap::start(settings, directory, (options, deps.clone()), dialer, peer_listeners);
        if let Some(member) = Box::pin(started).await? {
            return Ok(member);
        }
    }
    let (engine, data_dir) = (config.engine(), config.data_dir.clone());
    let member = match settings.is_survivor {
        false => options.restart(engine, data_dir, SEGMENT_BYTES, deps, seed()).await?,
        true => options.survive(engine, data_dir, SEGMENT_BYTES, deps, seed()).await?,
    };
    if let Err(error) = bootstrap::check_owner(settings, &member) {
        member.stop().await;
        return Err(error.into());
    }
    if matches!(settings.first_members, FirstMembers::Registered(_)) {
        warn!("discovery token is ignored since cluster already initialized; valid logs are found");
    }
    Ok(member)
}
