//! Turns an embedded cluster's options into the flags of its members.

use super::ports::Reserved;
use super::{Certificates, Cluster, Error, Member, auth};
use std::fs::{DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The most members of one cluster. Each needs about ten threads.
const MEMBERS_MAX: usize = 9;
/// Flags that the builder sets and that must not be overridden.
const MANAGED_FLAGS: [&str; 4] = ["name", "data-dir", "initial-cluster", "config-file"];
/// Flags that need a different value for each member.
const PER_MEMBER_FLAGS: [&str; 5] = [
    "listen-client-urls",
    "advertise-client-urls",
    "listen-peer-urls",
    "initial-advertise-peer-urls",
    "wal-dir",
];

/// The options of a [`Cluster`].
#[derive(Clone, Default)]
#[non_exhaustive]
#[must_use = "call `start`"]
pub struct Builder {
    members: Option<usize>,
    data_dir: Option<PathBuf>,
    tls: Tls,
    root_password: Option<String>,
    flags: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Tls {
    #[default]
    Off,
    Server,
    Mutual,
}

impl Builder {
    /// The number of members, from 1 (the default) to 9.
    pub fn members(self, count: usize) -> Builder {
        Builder { members: Some(count), ..self }
    }

    /// Keeps the data in `dir` instead of a temporary directory. A later cluster of the same size continues from it.
    pub fn data_dir(self, dir: impl Into<PathBuf>) -> Builder {
        Builder { data_dir: Some(dir.into()), ..self }
    }

    /// Serves clients over TLS and connects the members with mTLS. [`Cluster::certificates`] has the generated CA.
    pub fn tls(self) -> Builder {
        Builder { tls: Tls::Server, ..self }
    }

    /// Like [`Builder::tls`], and also requires a client certificate.
    pub fn mutual_tls(self) -> Builder {
        Builder { tls: Tls::Mutual, ..self }
    }

    /// Creates the user `root` with this password and enables authentication before [`Builder::start`] returns.
    ///
    /// If the data directory already has authentication enabled, its users and passwords are left unchanged.
    pub fn auth(self, root_password: impl Into<String>) -> Builder {
        Builder { root_password: Some(root_password.into()), ..self }
    }

    /// Passes a server flag to every member, such as `--election-timeout=500`.
    ///
    /// `--name`, `--data-dir`, `--initial-cluster` and `--config-file` are rejected. The flags for client URLs, peer URLs and
    /// `--wal-dir` need a cluster of one member. Logging flags have no effect.
    pub fn flag(mut self, flag: impl Into<String>) -> Builder {
        self.flags.push(flag.into());
        self
    }

    /// Starts the members and waits until all of them serve clients. Dropping the future aborts them.
    ///
    /// # Errors
    /// An option is invalid, or a member failed to start.
    pub async fn start(self) -> Result<Cluster, Error> {
        let count = self.validate()?;
        let certificates = (self.tls != Tls::Off).then(generate_certificates).transpose()?;
        let (dir, temporary) = match &self.data_dir {
            Some(dir) => (prepare_dir(dir, count)?, None),
            None => temporary_dir().map(|dir| (dir.path().to_owned(), Some(dir)))?,
        };
        let members = self.configure(count, &dir, certificates.as_ref())?;
        let mut cluster = Cluster { members, certificates, _temporary: temporary };
        cluster.members.iter_mut().try_for_each(Member::spawn)?;
        cluster.wait_for(|_| true).await?;
        if let Some(password) = &self.root_password {
            auth::enable(&cluster.members, password).await?;
        }
        Ok(cluster)
    }

    /// Returns the number of members.
    fn validate(&self) -> Result<usize, Error> {
        let count = self.members.unwrap_or(1);
        if !(1..=MEMBERS_MAX).contains(&count) {
            return Err(Error::new(format!("cannot start {count} members; use 1 to {MEMBERS_MAX}")));
        }
        if self.root_password.as_ref().is_some_and(String::is_empty) {
            return Err(Error::new("the root password is empty; a client cannot authenticate with it"));
        }
        if let Some(name) = MANAGED_FLAGS.iter().find(|name| self.value_of(name).is_some()) {
            return Err(Error::new(format!(
                "--{name} cannot be passed to an embedded cluster; use the builder's options"
            )));
        }
        match PER_MEMBER_FLAGS.iter().find(|name| count > 1 && self.value_of(name).is_some()) {
            Some(name) => Err(Error::new(format!("--{name} cannot be shared by {count} members; remove it"))),
            None => Ok(count),
        }
    }

    /// The last value that the user gave for a flag.
    fn value_of(&self, name: &str) -> Option<&str> {
        self.flags.iter().enumerate().rev().find_map(|(at, flag)| {
            match flag.strip_prefix('-')?.trim_start_matches('-').strip_prefix(name)? {
                "" => Some(self.flags.get(at + 1).map_or("", String::as_str)),
                rest => rest.strip_prefix('='),
            }
        })
    }

    fn configure(
        &self,
        count: usize,
        dir: &Path,
        certificates: Option<&Certificates>,
    ) -> Result<Vec<Member>, Error> {
        let scheme = if certificates.is_some() { "https" } else { "http" };
        let mut members = Vec::new();
        let mut initial_cluster = Vec::new();
        for name in (1..=count).map(member_name) {
            // The membership stores peer URLs, so members that call each other need the same ports at every start.
            let peer = match count {
                1 => Reserved::any()?,
                _ => Reserved::recorded(&dir.join(format!("{name}.peer-port")))?,
            };
            let client = Reserved::any()?;
            let urls = |listen: &str, reserved: &Reserved| {
                self.value_of(listen)
                    .map_or_else(|| format!("{scheme}://127.0.0.1:{}", reserved.port), str::to_owned)
            };
            let (peer_urls, client_urls) =
                (urls("listen-peer-urls", &peer), urls("listen-client-urls", &client));
            let advertised = self.value_of("initial-advertise-peer-urls").unwrap_or(&peer_urls);
            initial_cluster.extend(advertised.split(',').map(|url| format!("{name}={url}")));
            let flags = vec![
                format!("--name={name}"),
                format!("--data-dir={}", dir.join(&name).display()),
                format!("--listen-peer-urls={peer_urls}"),
                format!("--initial-advertise-peer-urls={peer_urls}"),
                format!("--listen-client-urls={client_urls}"),
                format!("--advertise-client-urls={client_urls}"),
            ];
            members.push((flags, vec![peer, client]));
        }
        let mut shared = vec![format!("--initial-cluster={}", initial_cluster.join(","))];
        shared.extend(certificates.into_iter().flat_map(|files| files.flags(self.tls == Tls::Mutual)));
        // The last occurrence of a flag wins.
        shared.extend(self.flags.iter().cloned());
        members
            .into_iter()
            .map(|(flags, ports)| Member::new([flags, shared.clone()].concat(), ports))
            .collect()
    }
}

/// Omits the password and the flags.
impl std::fmt::Debug for Builder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut builder = f.debug_struct("Builder");
        builder.field("members", &self.members).field("data_dir", &self.data_dir);
        builder.field("tls", &self.tls).finish_non_exhaustive()
    }
}

fn member_name(number: usize) -> String {
    format!("m{number}")
}

/// Creates the directory, and rejects the data of a cluster of another size, which would never reach a quorum.
fn prepare_dir(dir: &Path, count: usize) -> Result<PathBuf, Error> {
    let failed = |cause: &dyn std::fmt::Display| Error::of(dir.display(), cause);
    if dir.to_str().is_none() {
        return Err(failed(&"the path must be valid UTF-8"));
    }
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|error| failed(&error))?;
    let exists = |name: &String| dir.join(name).exists() || dir.join(format!("{name}.peer-port")).exists();
    match (1..=MEMBERS_MAX).map(member_name).filter(exists).count() {
        found if found == 0 || found == count => std::path::absolute(dir).map_err(|error| failed(&error)),
        found => Err(failed(&format!(
            "it holds a cluster of size {found}, not {count}; use that size or another directory"
        ))),
    }
}

fn temporary_dir() -> Result<TempDir, Error> {
    let dir = tempfile::Builder::new().prefix("detcd-").permissions(Permissions::from_mode(0o700)).tempdir();
    dir.map_err(|error| Error::of("cannot create a temporary directory", error))
}

fn generate_certificates() -> Result<Certificates, Error> {
    Certificates::generate(temporary_dir()?).map_err(|error| Error::of("cannot generate certificates", error))
}
