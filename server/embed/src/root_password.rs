//! `--root-password`: a new cluster enables authentication before it serves a client.
//!
//! That takes several log entries, so a marker that precedes the member's files makes an interrupted first start resume.

use crate::passwords::PASSWORD_BYTES_MAX;
use detcd_flags::Settings;
use detcd_member::config::InitialClusterState;
use detcd_member::disk::durable;
use detcd_member::handle::MemberHandle;
use detcd_member::root_password::{enable, is_in_force};
use std::io::Read;
use std::path::Path;
use std::time::Duration;
use tracing::{info, warn};

const MARKER: &str = "enable-auth";
const RETRY: Duration = Duration::from_millis(100);

/// As in Bitnami's image, the file takes precedence and its final line breaks do not count.
pub(crate) fn read(settings: &Settings) -> Result<Option<String>, String> {
    let (source, password) = match (&settings.root_password_file, &settings.root_password) {
        (Some(path), _) => {
            let (source, mut text) = (format!("--root-password-file {}", path.display()), String::new());
            let read = std::fs::File::open(path).and_then(|file| file.take(4096).read_to_string(&mut text));
            read.map_err(|error| format!("{source}: {error}; provide the file, or remove the setting"))?;
            (source, text.trim_end_matches(['\r', '\n']).to_owned())
        }
        (None, Some(password)) => {
            ("--root-password".to_owned(), String::from_utf8_lossy(password.expose()).into_owned())
        }
        (None, None) => return Ok(None),
    };
    match password.len() {
        1..=PASSWORD_BYTES_MAX => Ok(Some(password)),
        _ => Err(format!("{source}: the password must have 1 to {PASSWORD_BYTES_MAX} bytes")),
    }
}

/// Call it before a member's files are created in an empty directory.
pub(crate) fn mark_first_start(settings: &Settings) -> Result<(), String> {
    let dir = &settings.server.data_dir;
    if settings.server.initial_cluster_state == InitialClusterState::New && read(settings)?.is_some() {
        let mark = durable::create_dirs(dir).and_then(|()| durable::mark(&dir.join(MARKER)));
        mark.map_err(|error| format!("cannot create {}: {error}", dir.join(MARKER).display()))?;
    }
    Ok(())
}

/// Returns the work that must end before clients are served. The member must be ready when it is polled.
pub(crate) fn prepare(
    settings: &Settings,
    member: MemberHandle,
) -> Result<impl Future<Output = ()> + use<>, String> {
    let marker = Some(settings.server.data_dir.join(MARKER)).filter(|marker| marker.exists());
    let password = match read(settings) {
        Err(error) if marker.is_none() => {
            warn!(error, "the root password is ignored, because the cluster already exists");
            None
        }
        password => password?,
    };
    if let (Some(marker), None) = (&marker, &password) {
        return Err(format!(
            "the first start was interrupted before it had enabled authentication; set ETCD_ROOT_PASSWORD (--root-password) again, \
             or remove {} to serve without it",
            marker.display()
        ));
    }
    Ok(async move {
        if let Some(marker) = marker {
            if let Some(password) = password.as_ref().filter(|_| !member.member_id().is_witness()) {
                secure(&member, password).await;
            }
            unmark(&marker);
        }
        if let Some(password) = password.filter(|_| !member.member_id().is_witness()) {
            tokio::spawn(warn_unless_in_force(member, password));
        }
    })
}

async fn secure(member: &MemberHandle, password: &str) {
    // With keys, it is a running cluster that this member has joined, and its clients have no password.
    while member.status().revision == 1 {
        match enable(member, password).await {
            Ok(()) => return info!("authentication is enabled, with the root password of the first start"),
            Err(error) => info!(%error, "failed to enable authentication; retrying"),
        }
        tokio::time::sleep(RETRY).await;
    }
}

fn unmark(marker: &Path) {
    if let Err(error) = durable::remove(marker) {
        warn!(path = %marker.display(), %error, "failed to remove a marker; remove it before disabling authentication");
    }
}

async fn warn_unless_in_force(member: MemberHandle, password: String) {
    if !member.status().auth_enabled {
        warn!(
            "ETCD_ROOT_PASSWORD (--root-password) applies only to a new cluster, and this one has authentication disabled; run \
             `detcd ctl user add root` and `detcd ctl auth enable`"
        );
    } else if !is_in_force(&member, &password).await {
        warn!(
            "ETCD_ROOT_PASSWORD (--root-password) applies only to a new cluster, and the root user has another password; change it \
             with `detcd ctl user passwd root`"
        );
    }
}
