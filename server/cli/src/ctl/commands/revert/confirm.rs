//! The command that applies a preview. It names the cluster as the preview reached it, and carries a digest of the plan.

use super::diff::Step;
use crate::ctl::args::Given;
use crate::ctl::report::shell_word;
use aws_lc_rs::digest::{Context, SHA256};

/// Repeated if they were given. Passwords and tokens are not.
const REPEATED_FLAGS: [&str; 16] = [
    "cacert",
    "cert",
    "key",
    "insecure-transport",
    "insecure-skip-tls-verify",
    "discovery-srv",
    "discovery-srv-name",
    "insecure-discovery",
    "command-timeout",
    "dial-timeout",
    "max-request-bytes",
    "max-recv-bytes",
    "archive",
    "identity",
    "only-deleted",
    "without-expired-leases",
];

/// The start of the command. Call it before environment variables are merged into `given`, because a flag conflicts with
/// its variable.
pub(super) fn command(given: &Given) -> String {
    let mut command = "detcd ctl revert".to_owned();
    match std::env::var("ETCDCTL_ENDPOINTS").ok().filter(|endpoints| !endpoints.is_empty()) {
        Some(endpoints) => {
            command = format!("ETCDCTL_ENDPOINTS={} {command}", shell_word(endpoints.as_bytes()))
        }
        None => {
            command += &format!(" --endpoints {}", shell_word(given.list("endpoints").join(",").as_bytes()))
        }
    }
    for flag in REPEATED_FLAGS.into_iter().filter(|flag| given.has(flag)) {
        command += &format!(" --{flag}={}", shell_word(&given.bytes(flag)));
    }
    if given.has("user") {
        let user = given.bytes("user");
        command +=
            &format!(" --user {}", shell_word(user.split(|byte| *byte == b':').next().unwrap_or_default()));
    }
    command
}

/// Covers the steps too, because clusters with the same peer URLs and token have the same ID.
pub(super) struct PlanDigest(Context);

impl PlanDigest {
    pub(super) fn new(cluster_id: u64, prefix: &[u8], revisions: [i64; 2]) -> PlanDigest {
        let mut digest = PlanDigest(Context::new(&SHA256));
        digest.add_bytes(prefix);
        digest.add_numbers([cluster_id.cast_signed(), revisions[0], revisions[1]]);
        digest
    }

    pub(super) fn add(&mut self, Step { key, value, lease, mod_revision, .. }: &Step) {
        self.add_bytes(key);
        self.add_bytes(value.as_deref().unwrap_or_default());
        self.add_numbers([value.is_some().into(), *lease, *mod_revision]);
    }

    fn add_bytes(&mut self, bytes: &[u8]) {
        self.0.update(&(bytes.len() as u64).to_le_bytes());
        self.0.update(bytes);
    }

    fn add_numbers(&mut self, numbers: [i64; 3]) {
        self.0.update(numbers.map(i64::to_le_bytes).as_flattened());
    }

    pub(super) fn finish(self) -> String {
        self.0.finish().as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
    }
}
