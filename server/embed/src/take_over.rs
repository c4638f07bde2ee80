//! Binds, serves and releases `--take-over-client-urls` as the gate says (`detcd_engine::cutover`).
//!
//! Whichever of etcd and detcd has a host's addresses keeps the other from running there, so only one can have a majority. A
//! member therefore binds them before it starts, unless a marker says that it has left them to etcd. The marker is removed before
//! the member confirms that it holds them, so it is absent on every member of a cluster that has been opened.

use detcd_engine::gate::AddressUse;
use detcd_flags::Settings;
use detcd_member::disk::data_dir::GATE_MARKER;
use detcd_member::disk::durable;
use detcd_member::handle::MemberHandle;
use detcd_member::take_over::Addresses;
use detcd_member::url::Url;
use detcd_net::listen::{self, Bound};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::info;

const FLAG: &str = "take-over-client-urls";
const REMEDY: &str = "If `detcd migrate` has aborted the switch or switched back, start this member once without \
     --take-over-client-urls. Otherwise stop etcd on all hosts, because it lacks detcd's writes";
const MARKER: &str = "member/addresses-released";
/// Between two attempts to bind, while clients wait.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Serves a socket until the receiver becomes true, and then drops its connections.
pub(crate) type Serve<'a> = &'a dyn Fn(&Bound, watch::Receiver<bool>) -> io::Result<JoinHandle<()>>;

/// Records that the member of this directory may start while etcd has the addresses.
pub(crate) fn mark_released(data_dir: &Path) -> io::Result<()> {
    durable::mark(&data_dir.join(MARKER)).map(drop)
}

#[derive(Debug)]
pub(crate) struct TakenAddresses {
    urls: Vec<Url>,
    data_dir: PathBuf,
    /// `None` while they are released.
    bound: Option<Vec<Bound>>,
    /// Cuts the connections, and the tasks that accept them.
    serving: Option<(watch::Sender<bool>, Vec<JoinHandle<()>>)>,
}

impl TakenAddresses {
    /// Call it before the member starts.
    pub(crate) async fn before_start(settings: &Settings) -> Result<TakenAddresses, String> {
        let (urls, data_dir) = (settings.take_over_urls(), settings.server.data_dir.clone());
        // A member that has yet to join has seen no gate.
        let is_shadow = data_dir.join(MARKER).exists() || !data_dir.join("member").join(GATE_MARKER).exists();
        let mut taken = TakenAddresses { urls, data_dir, bound: None, serving: None };
        if !is_shadow {
            taken.bind().await.map_err(|error| {
                format!("{error}; this member may have been switched to, so it runs only with these addresses. {REMEDY}")
            })?;
        }
        Ok(taken)
    }

    /// Never with SO_REUSEPORT, with which etcd could have the port too.
    async fn bind(&mut self) -> Result<(), String> {
        if self.bound.is_none() {
            self.bound =
                Some(listen::bind(FLAG, &self.urls, false).await.map_err(|error| error.to_string())?);
        }
        Ok(())
    }

    /// Returns only an error, with which the member must exit. `serve` is `None` until the member is ready.
    pub(crate) async fn follow(&mut self, member: &MemberHandle, serve: Option<Serve<'_>>) -> String {
        let take_over = member.take_over();
        loop {
            if self.urls.is_empty() && take_over.gate().unwrap_or_default().attempt == 0 {
                take_over.changed().await;
                continue;
            }
            // Until it is ready, a member that has restarted may show a gate from before its marker.
            let is_catching_up = serve.is_none() && self.data_dir.join(MARKER).exists();
            let wanted = if is_catching_up { AddressUse::Release } else { take_over.wanted() };
            let may_lack_them = is_catching_up
                || take_over.gate().is_none_or(|gate| gate.address_use(false) == AddressUse::Release);
            let addresses = match self.adjust(wanted, serve).await {
                Ok(addresses) => addresses,
                Err(error) if may_lack_them => Addresses::Unavailable(error),
                Err(error) => {
                    return format!(
                        "{error}; this cluster is not a shadow, so its members need these addresses. {REMEDY}"
                    );
                }
            };
            let retries = matches!(addresses, Addresses::Unavailable(_));
            take_over.report(self.urls.iter().map(Url::to_string).collect(), addresses);
            tokio::select! {
                biased;
                () = take_over.changed() => {}
                () = tokio::time::sleep(RETRY_INTERVAL), if retries => {}
            }
        }
    }

    async fn adjust(&mut self, wanted: AddressUse, serve: Option<Serve<'_>>) -> Result<Addresses, String> {
        if wanted != AddressUse::Serve
            && let Some((cut, acceptors)) = self.serving.take()
        {
            cut.send_replace(true);
            futures_util::future::join_all(acceptors).await;
        }
        // Until it is ready, the member may not have heard that its cluster was opened.
        if wanted == AddressUse::Release && (serve.is_some() || self.bound.is_none()) {
            if self.bound.take().is_some_and(|bound| !bound.is_empty()) {
                info!("released the addresses of --{FLAG}");
            }
            return self.set_marker(true).map(|()| Addresses::Released);
        }
        self.bind().await?;
        self.set_marker(false)?;
        let Some(serve) = serve.filter(|_| wanted == AddressUse::Serve) else { return Ok(Addresses::Held) };
        if self.serving.is_none() {
            let (cut, is_cut) = watch::channel(false);
            let acceptors = self.bound.iter().flatten().map(|bound| serve(bound, is_cut.clone()));
            let acceptors =
                acceptors.collect::<io::Result<_>>().map_err(|error| format!("--{FLAG}: {error}"))?;
            self.serving = Some((cut, acceptors));
        }
        Ok(Addresses::Served)
    }

    fn set_marker(&self, is_released: bool) -> Result<(), String> {
        let path = self.data_dir.join(MARKER);
        let changed = match (path.exists(), is_released) {
            (false, true) => mark_released(&self.data_dir),
            (true, false) => durable::remove(&path),
            _ => Ok(()),
        };
        changed.map_err(|error| format!("cannot change {}: {error}", path.display()))
    }

    /// Makes new connections fail at once during a stop. Open ones drain until this is dropped.
    pub(crate) fn stop_listening(&mut self) {
        self.bound = None;
    }
}
