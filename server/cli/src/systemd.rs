//! Notifies systemd (`Type=notify`) of readiness and shutdown, and feeds its watchdog.

use detcd_frontend::probe;
use detcd_member::handle::MemberHandle;
use sd_notify::NotifyState;
#[cfg(not(target_os = "linux"))]
use sd_notify::notify;
use tokio::time::timeout;
use tracing::{error, info};

/// The member serves clients.
pub(crate) fn ready() {
    if std::env::var_os("NOTIFY_SOCKET").is_some() {
        info!("notifying init daemon");
        say(&[NotifyState::Ready, NotifyState::Status("serving clients")]);
    }
}

/// The member stops.
pub(crate) fn stopping() {
    say(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

/// Feeds the watchdog twice per period while the main loop responds. systemd restarts a member whose main loop is stuck.
pub(crate) async fn keep_alive(member: MemberHandle) {
    let interval = sd_notify::watchdog_enabled().map(|interval| interval / 2);
    let Some(interval) = interval.filter(|interval| !interval.is_zero()) else { return };
    // A send blocks while the socket's queue is full, which must not stop this runtime.
    let (feed, fed) = std::sync::mpsc::sync_channel(1);
    std::thread::spawn(move || fed.iter().for_each(|()| say(&[NotifyState::Watchdog])));
    let mut ticks = tokio::time::interval(interval);
    loop {
        ticks.tick().await;
        if matches!(timeout(interval, probe::read(&member, true)).await, Ok(Ok(()))) {
            _ = feed.try_send(());
        }
    }
}

fn say(state: &[NotifyState<'_>]) {
    if let Err(error) = notify(state) {
        error!(%error, "failed to notify systemd");
    }
}

/// sd-notify treats `@name` as a path. In the protocol it is an abstract socket, which only Linux has.
#[cfg(target_os = "linux")]
fn notify(state: &[NotifyState<'_>]) -> std::io::Result<()> {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    let socket = std::env::var("NOTIFY_SOCKET").unwrap_or_default();
    let Some(name) = socket.strip_prefix('@') else { return sd_notify::notify(state) };
    let message: String = state.iter().map(|line| format!("{line}\n")).collect();
    UnixDatagram::unbound()?
        .send_to_addr(message.as_bytes(), &SocketAddr::from_abstract_name(name)?)
        .map(drop)
}
