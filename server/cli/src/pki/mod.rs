//! The directory that `detcd init` writes and `detcd cert` maintains (docs/certificates.md#files).
//!
//! Every change is one atomic rename, so an interrupted command can be repeated. No key is ever replaced or deleted.

mod certificate;
pub(crate) mod files;
mod member;

pub(crate) use certificate::{Certificate, Usage};
pub(crate) use member::{Member, check_host, check_name};

use certificate::{Authority, Subject};
use files::{At, read, replace};
use std::fs::File;
use std::path::{Path, PathBuf};

const CA_DAYS: u32 = 3650;
/// The file stems of the CAs.
const CLIENT_CA: &str = "client-ca";
const PEER_CA: &str = "peer-ca";
/// Marks a generation of CAs that is no longer trusted.
const RETIRED: &str = "retired";

/// A certificate of a member or a client.
struct Role {
    parent: &'static str,
    stem: &'static str,
    ca: &'static str,
    usage: Usage,
}

const SERVER: Role = Role { parent: "members", stem: "server", ca: CLIENT_CA, usage: Usage::Server };
const PEER: Role = Role { parent: "members", stem: "peer", ca: PEER_CA, usage: Usage::Peer };
const CLIENT: Role = Role { parent: "clients", stem: "client", ca: CLIENT_CA, usage: Usage::Client };

/// Holds a lock on the directory.
pub(crate) struct Directory {
    root: PathBuf,
    _lock: File,
}

fn crt(dir: &Path, stem: &str) -> PathBuf {
    dir.join(format!("{stem}.crt"))
}

impl Directory {
    /// `root` is empty.
    pub(crate) fn create(root: &Path) -> Result<Directory, String> {
        for parent in ["ca", SERVER.parent, CLIENT.parent] {
            files::create_dir(&root.join(parent), |_| Ok(()))?;
        }
        let directory = Directory::open(root)?;
        directory.add_generation(1)?;
        Ok(directory)
    }

    pub(crate) fn open(root: &Path) -> Result<Directory, String> {
        if !root.join("ca").try_exists().at(root)? {
            return Err(format!(
                "{} has no CAs; pass the directory that `detcd init` wrote as --dir",
                root.display()
            ));
        }
        let lock = File::open(root).at(root)?;
        lock.lock().at(root)?;
        Ok(Directory { root: root.to_owned(), _lock: lock })
    }

    fn add_generation(&self, number: u32) -> Result<(), String> {
        files::create_dir(&self.root.join(format!("ca/{number}")), |dir| {
            [CLIENT_CA, PEER_CA]
                .iter()
                .try_for_each(|ca| Authority::create(&crt(dir, ca), &format!("detcd {ca} {number}"), CA_DAYS))
        })
    }

    /// The trusted generations of CAs, newest first. There are several during a rotation.
    fn generations(&self) -> Result<Vec<(u32, PathBuf)>, String> {
        let parent = self.root.join("ca");
        let dirs = files::subdirectories(&parent)?.into_iter().filter(|dir| !dir.join(RETIRED).exists());
        let mut found: Vec<(u32, PathBuf)> =
            dirs.filter_map(|dir| Some((dir.file_name()?.to_str()?.parse().ok()?, dir))).collect();
        found.sort_by(|one, other| other.cmp(one));
        if found.is_empty() {
            Err(format!("{} has no CA; restore it from a copy", parent.display()))
        } else {
            Ok(found)
        }
    }

    fn authority(&self, role: &Role) -> Result<Authority, String> {
        Authority::load(&crt(&self.generations()?[0].1, role.ca))
    }

    /// The PEM of the CAs that the holder of a certificate should trust.
    fn bundle(&self, role: &Role) -> Result<String, String> {
        self.generations()?.iter().map(|(_, dir)| read(&crt(dir, role.ca))).collect()
    }

    /// Each issued certificate's directory and role.
    fn issued(&self) -> Result<Vec<(PathBuf, &'static Role)>, String> {
        let mut issued = Vec::new();
        for role in [&SERVER, &PEER, &CLIENT] {
            issued.extend(
                files::subdirectories(&self.root.join(role.parent))?.into_iter().map(|dir| (dir, role)),
            );
        }
        issued.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(issued)
    }

    /// Issues a member's certificates if there are hosts, and otherwise a client's.
    pub(crate) fn issue(&self, name: &str, hosts: &[String], days: u32) -> Result<Vec<PathBuf>, String> {
        let roles: &[Role] = if hosts.is_empty() { &[CLIENT] } else { &[SERVER, PEER] };
        let dir = self.root.join(roles[0].parent).join(check_name(name)?);
        if dir.exists() {
            return Err(format!(
                "{} already exists, and keys are never overwritten; use `detcd cert renew {name}`, or move \
                 it out of {} for a new key",
                dir.display(),
                self.root.display()
            ));
        }
        files::create_dir(&dir, |new| {
            roles.iter().try_for_each(|role| {
                let (path, subject) = (crt(new, role.stem), Subject { name, hosts, usage: role.usage });
                replace(
                    &path,
                    &self.authority(role)?.sign(&subject, &certificate::create_key(&path)?, days)?,
                )?;
                replace(&crt(new, role.ca), &self.bundle(role)?)
            })
        })?;
        Ok(roles.iter().map(|role| crt(&dir, role.stem)).collect())
    }

    /// Signs the same keys again with the newest CAs. Without names, it renews all certificates.
    pub(crate) fn renew(
        &self,
        names: &[String],
        days: impl Fn(&Certificate) -> u32,
    ) -> Result<Vec<PathBuf>, String> {
        let mut issued = self.issued()?;
        if let Some(name) =
            names.iter().find(|name| name.is_empty() || !issued.iter().any(|(dir, _)| dir.ends_with(name)))
        {
            return Err(format!("no member or client is named {name:?}; `detcd cert list` shows them"));
        }
        self.check_bundles()?;
        issued.retain(|(dir, _)| names.is_empty() || names.iter().any(|name| dir.ends_with(name)));
        let mut renewed = Vec::new();
        for (dir, role) in issued {
            let old = Certificate::load(&crt(&dir, role.stem))?;
            let subject = Subject { name: &old.name, hosts: &old.hosts, usage: role.usage };
            renewed.push((self.authority(role)?.sign(&subject, &old, days(&old))?, old.path));
        }
        renewed.into_iter().map(|(pem, path)| replace(&path, &pem).map(|()| path)).collect()
    }

    /// A certificate from a CA that some member does not trust would cut its holder off.
    fn check_bundles(&self) -> Result<(), String> {
        let (_, newest) = &self.generations()?[0];
        for (dir, role) in self.issued()? {
            let path = crt(&dir, role.ca);
            if !read(&path)?.contains(&read(&crt(newest, role.ca))?) {
                return Err(format!("{} lacks the newest CA; repeat `detcd cert add-ca`", path.display()));
            }
        }
        Ok(())
    }

    fn write_bundles(&self) -> Result<(), String> {
        self.issued()?.iter().try_for_each(|(dir, role)| replace(&crt(dir, role.ca), &self.bundle(role)?))
    }

    /// Begins a rotation. The CAs of an unfinished one are not reused, because they may have signed a key that has leaked.
    pub(crate) fn add_ca(&self) -> Result<(), String> {
        self.add_generation(self.generations()?[0].0 + 1)?;
        self.write_bundles()
    }

    /// Ends a rotation.
    pub(crate) fn retire_ca(&self) -> Result<(), String> {
        let generations = self.generations()?;
        if generations[0].0 == 1 {
            return Err("no rotation is in progress; begin one with `detcd cert add-ca`".to_owned());
        }
        for (dir, role) in self.issued()? {
            let (path, newest) = (crt(&dir, role.stem), Certificate::load(&crt(&generations[0].1, role.ca))?);
            if Certificate::load(&path)?.issuer != newest.name {
                return Err(format!(
                    "{} is still signed by the old CA; run `detcd cert renew` first",
                    path.display()
                ));
            }
        }
        generations[1..].iter().try_for_each(|(_, dir)| replace(&dir.join(RETIRED), ""))?;
        self.write_bundles()
    }

    /// The certificate files of the trusted CAs, the clients and the members.
    pub(crate) fn list(&self) -> Result<Vec<PathBuf>, String> {
        let cas =
            self.generations()?.into_iter().flat_map(|(_, dir)| [CLIENT_CA, PEER_CA].map(|ca| crt(&dir, ca)));
        Ok(cas.chain(self.issued()?.iter().map(|(dir, role)| crt(dir, role.stem))).collect())
    }
}
