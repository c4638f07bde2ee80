//! The command lines of `detcd migrate` and `detcd verify`.

use crate::subcommand::{Word, Words};
use detcd_flags::{KeyPair, TlsSettings};
use detcd_member::url::Url;
use std::path::PathBuf;

const MIGRATE_USAGE: &str = "\
Usage: detcd migrate --from URL --to URL [flags]

Replays the source's revisions on a target that was restored from its backup, and follows it until Ctrl-C or SIGTERM.
It then waits for the source to be idle and compares the clusters. Exit status 0 means that the target can replace the
source now. Either cluster may be etcd or detcd. Nothing else may write to the target. An interrupted run can be repeated.

  --once                          catch up, compare and exit without waiting for a signal
  --wait                          wait for the target to start, so that none of its leases expires first
  --dry-run                       check that the target fits the source, and change nothing
";

const VERIFY_USAGE: &str = "\
Usage: detcd verify --from URL --to URL [flags]

Compares the revisions, keys, leases, users, roles and alarms of two idle clusters, and changes nothing. Exit status 0
means that they are equal; otherwise it names the first difference. Either cluster may be etcd or detcd.

";

const CONNECTION_FLAGS: &str = "  \
  --from URL,URL                  client URLs of the source, which clients use now
  --to URL,URL                    client URLs of the target
  --from-user, --to-user NAME:PASSWORD
                                  a user with the root role, if auth is enabled (or DETCD_FROM_USER, DETCD_TO_USER)
  --from-cacert, --to-cacert FILE  CA certificates of the cluster (default: the system's)
  --from-cert, --to-cert FILE     client certificate
  --from-key, --to-key FILE       its private key
";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Follow,
    Once,
    DryRun,
    Verify,
}

pub(super) fn usage(mode: Mode) -> String {
    format!("{}{CONNECTION_FLAGS}", if mode == Mode::Verify { VERIFY_USAGE } else { MIGRATE_USAGE })
}

pub(super) struct Arguments {
    pub(super) from: ClusterSettings,
    pub(super) to: ClusterSettings,
    pub(super) mode: Mode,
    /// `--wait`.
    pub(super) waits: bool,
}

/// How to reach a cluster. It can hold a password: it is never shown.
#[derive(Default)]
pub(super) struct ClusterSettings {
    pub(super) urls: Vec<Url>,
    /// Name and password.
    pub(super) user: Option<(String, String)>,
    pub(super) tls: TlsSettings,
}

/// What is said of one cluster, until all is known.
#[derive(Default)]
struct Said {
    urls: Option<String>,
    user: Option<String>,
    ca: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
}

/// `command` is `Follow` for `migrate`, or `Verify`. Returns `Ok(None)` for `--help`. `variable` reads the environment.
///
/// # Errors
/// What is wrong with it, in a line or more.
pub(super) fn read(
    command: Mode,
    arguments: impl IntoIterator<Item = String>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<Arguments>, String> {
    let is_migrate = command != Mode::Verify;
    let mut words = Words::new(if is_migrate { "detcd migrate" } else { "detcd verify" }, arguments);
    let usage = usage(command);
    let mut from = Said { user: variable("DETCD_FROM_USER"), ..Said::default() };
    let mut to = Said { user: variable("DETCD_TO_USER"), ..Said::default() };
    let (mut is_once, mut is_dry_run, mut waits) = (false, false, false);
    while let Some(word) = words.next() {
        let name = match word {
            Word::Flag(name) => name,
            Word::Plain(word) => return Err(format!("{word:?} is no flag\n\n{usage}")),
        };
        let (end, what) = match name.split_once('-').unwrap_or((&name, "urls")) {
            ("from", what) => (&mut from, what),
            ("to", what) => (&mut to, what),
            _ => {
                match name.as_str() {
                    "help" | "h" => return Ok(None),
                    "wait" if is_migrate => waits = words.is_on()?,
                    "once" if is_migrate => is_once = words.is_on()?,
                    "dry-run" if is_migrate => is_dry_run = words.is_on()?,
                    _ => return Err(words.unknown()),
                }
                continue;
            }
        };
        match what {
            "urls" => end.urls = Some(words.value()?),
            "user" => end.user = Some(words.value()?),
            "cacert" => end.ca = Some(words.value()?.into()),
            "cert" => end.certificate = Some(words.value()?.into()),
            "key" => end.key = Some(words.value()?.into()),
            _ => return Err(words.unknown()),
        }
    }
    let (from, to) = (from.settings("from", &usage)?, to.settings("to", &usage)?);
    if let Some(url) = from.urls.iter().find(|url| to.urls.contains(url)) {
        return Err(format!("--from and --to both name {url}"));
    }
    let mode = match (is_dry_run, is_once) {
        (true, _) => Mode::DryRun,
        (false, true) => Mode::Once,
        (false, false) => command,
    };
    Ok(Some(Arguments { from, to, mode, waits }))
}

impl Said {
    fn settings(self, end: &str, usage: &str) -> Result<ClusterSettings, String> {
        let urls = self.urls.ok_or_else(|| format!("--{end} is missing\n\n{usage}"))?;
        let urls = urls.split(',').map(Url::parse).collect::<Result<Vec<Url>, _>>();
        let urls = urls.map_err(|problem| format!("--{end}: {problem}"))?;
        let user = self.user.map(|user| {
            let parts = user.split_once(':').map(|(name, password)| (name.to_owned(), password.to_owned()));
            // What was given is not repeated: it may be a password.
            parts.ok_or_else(|| format!("--{end}-user: NAME:PASSWORD is expected"))
        });
        let client_certificate = match (self.certificate, self.key) {
            (Some(certificate), Some(key)) => Some(KeyPair { certificate, key }),
            (None, None) => None,
            _ => return Err(format!("--{end}-cert and --{end}-key are given together, or neither")),
        };
        let tls = TlsSettings {
            client_certificate,
            trusts_system: self.ca.is_none(),
            trusted_ca: self.ca,
            ..TlsSettings::default()
        };
        Ok(ClusterSettings { urls, user: user.transpose()?, tls })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(line: &str) -> Result<Option<Arguments>, String> {
        let variable = |name: &str| (name == "DETCD_TO_USER").then(|| "root:pass:word".to_owned());
        read(Mode::Follow, line.split_whitespace().map(str::to_owned), variable)
    }

    #[test]
    fn two_clusters_are_named() {
        let line = "--from http://a:1,http://b:1 --to=https://c:1 --from-user x:y --to-cacert ca --to-cert c --to-key k --once";
        let arguments = given(line).expect("a good line").expect("no help");
        assert_eq!((arguments.from.urls.len(), arguments.to.urls.len()), (2, 1));
        assert_eq!(arguments.from.user, Some(("x".to_owned(), "y".to_owned())));
        assert_eq!(arguments.to.user, Some(("root".to_owned(), "pass:word".to_owned())));
        assert_eq!(arguments.to.tls.trusted_ca, Some(PathBuf::from("ca")));
        assert!(arguments.from.tls.trusts_system && !arguments.to.tls.trusts_system);
        assert_eq!(arguments.mode, Mode::Once);
        assert!(given("--help").expect("a good line").is_none());
    }

    #[test]
    fn what_cannot_be_meant_is_refused() {
        for (line, problem) in [
            ("--to http://a:1", "--from is missing"),
            ("--from http://a:1", "--to is missing"),
            ("--from a:1 --to http://a:1", "--from: "),
            ("--from http://a:1 --to http://a:1", "--from and --to both name http://a:1"),
            ("--from http://a:1 --to http://b:1 --from-user me", "--from-user: NAME:PASSWORD is expected"),
            ("--from http://a:1 --to http://b:1 --to-cert c", "--to-cert and --to-key are given together"),
            ("--from-what http://a:1", "--from-what is not a flag of detcd migrate"),
            ("--data-dir d", "--data-dir is not a flag of detcd migrate"),
            ("--once=maybe", "--once: \"maybe\" is neither true nor false"),
            ("a.db", "\"a.db\" is no flag"),
        ] {
            let refusal = given(line).err().unwrap_or_else(|| panic!("{line} is taken"));
            assert!(refusal.contains(problem), "{line}: {refusal}");
        }
    }
}
