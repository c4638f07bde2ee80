//! Logs the configuration warnings at startup.

use detcd_flags::{Notice, PassedOver};
use tracing::{info, warn};

/// One line, in etcd's words where etcd has some. No value that was given is in it.
pub(crate) fn log(notice: &Notice) {
    match notice {
        Notice::OnlyTheFile { path, ignored } => {
            info!(
                path,
                "loaded server configuration, other configuration command line flags and environment variables will be \
                 ignored if provided"
            );
            if !ignored.is_empty() {
                let ignored = ignored.join(", ");
                warn!(
                    path,
                    ignored, "ignored flags and environment variables because a configuration file is used"
                );
            }
        }
        Notice::PassedOver(PassedOver::Unknown { place, key, meant: Some(meant) }) => {
            warn!(place, key, did_you_mean = meant, "ignored an unknown key in the configuration file");
        }
        Notice::PassedOver(PassedOver::Unknown { place, key, meant: None }) => {
            warn!(place, key, "ignored an unknown key in the configuration file");
        }
        Notice::PassedOver(PassedOver::More(count)) => {
            warn!(count, "ignored more unknown keys in the configuration file");
        }
        Notice::PassedOver(PassedOver::Repeated { place, key }) => {
            warn!(place, key, "ignored an earlier value of a duplicate key in the configuration file");
        }
        Notice::PassedOver(PassedOver::Documents { path }) => {
            warn!(path, "ignored YAML documents after the first in the configuration file");
        }
        Notice::UnknownVariable(name) => {
            warn!(environment_variable = name, "unrecognized environment variable");
        }
        Notice::NoLongerSupported(name) => {
            warn!(flag_name = name, "flag is no longer supported - ignoring");
        }
        Notice::Deprecated(text) => warn!("{text}"),
        Notice::MeansNothing { name, why } => {
            warn!(setting = name, reason = why, "ignored an etcd setting that has no effect in detcd");
        }
        Notice::UnusedCertificate(side) => {
            warn!(side, "the certificate and key files are unused because no listen URL uses TLS");
        }
        Notice::ProgressIntervalRaised => {
            let min = "100ms";
            warn!(
                min_watch_progress_notify_interval = min,
                "adjusting watch progress notify interval to minimum period"
            );
        }
        Notice::NoLocalAddress => {
            warn!("unable to set a member local address due to lack of suitable local addresses");
        }
    }
}
