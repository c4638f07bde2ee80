//! A state from etcd's snapshot file, ours or etcd's. It comes from a disk, so nothing about it is taken on trust.
//!
//! The members, and where the state stood in a log, are left behind: a restored state is the first of a new cluster. What
//! cannot be carried over is refused and never left out: what a release writes that is newer than ours.

use super::key_bucket;
use super::protobuf::{self, AlarmMember};
use super::small_buckets::alarm_number;
use super::users::ReadUsers;
use super::value_pass::{FilePager, ValuePass};
use crate::bbolt::{Bucket, ReadError, Reader, Source};
use crate::ids::{LeaseId, MemberId};
use crate::lease::{Lease, Lessor};
use crate::membership::InitialCluster;
use crate::mvcc::{Forgotten, Merge, Rebuilt, rebuild};
use crate::release::Release;
use crate::request::{Alarm, AlarmKind};
use crate::snapshot::attach_keys;
use crate::state::State;
use std::collections::BTreeSet;

/// Why a file is not restored. Nothing of it is used then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportError<E> {
    /// The bytes cannot be read, or a page is damaged.
    Read(ReadError<E>),
    /// The file is whole, and what is in it cannot be a state.
    Content(String),
}

impl<E> From<ReadError<E>> for ImportError<E> {
    fn from(error: ReadError<E>) -> ImportError<E> {
        ImportError::Read(error)
    }
}

/// What a file holds.
#[derive(Debug)]
pub struct Contents {
    versions: Merge,
    version_count: usize,
    leases: Vec<Lease>,
    alarms: BTreeSet<Alarm>,
    users: ReadUsers,
    revision: i64,
    compacted: i64,
    /// Of the schema; `None` where the file does not say, as before etcd 3.6.
    storage_version: Option<String>,
    /// Of the log of the member that it is from.
    applied_index: u64,
    /// How many were in the cluster that it is from.
    members: usize,
    /// `None` if `versions` hold their values.
    pager: Option<FilePager>,
}

impl Contents {
    /// Reads a file whole.
    ///
    /// # Errors
    /// A page is damaged, or something in the file is not etcd's, or newer than what is known here.
    pub fn read<S: Source>(file: &mut Reader<S>) -> Result<Contents, ImportError<S::Error>> {
        Contents::read_with(file, None)
    }

    /// Like `read`, but leaves the values in the file. The state needs value files, written from `value_pass`.
    ///
    /// # Errors
    /// As `read`.
    #[doc(hidden)]
    pub fn read_paged<S: Source>(file: &mut Reader<S>) -> Result<Contents, ImportError<S::Error>> {
        Contents::read_with(file, Some(FilePager::default()))
    }

    /// `None` unless this is the result of `read_paged`.
    #[doc(hidden)]
    pub fn value_pass(&self) -> Option<ValuePass> {
        self.pager.as_ref().map(FilePager::second_pass)
    }

    fn read_with<S: Source>(
        file: &mut Reader<S>,
        pager: Option<FilePager>,
    ) -> Result<Contents, ImportError<S::Error>> {
        let buckets = file.buckets()?;
        if !buckets.iter().any(|(name, _)| name == key_bucket::NAME) {
            return Err(ImportError::Content("not an etcd database: bucket \"key\" is missing".to_owned()));
        }
        let mut contents = Contents {
            versions: Merge::default(),
            version_count: 0,
            leases: Vec::new(),
            alarms: BTreeSet::new(),
            users: ReadUsers::default(),
            revision: 1,
            compacted: -1,
            storage_version: None,
            applied_index: 0,
            members: 0,
            pager,
        };
        // The schema first: what follows may be of one that is not known here.
        for (name, bucket) in buckets.iter().filter(|(name, _)| name == b"meta") {
            contents.bucket(file, name, bucket)?;
        }
        contents.check_schema().map_err(ImportError::Content)?;
        for (name, bucket) in buckets.iter().filter(|(name, _)| name != b"meta") {
            contents.bucket(file, name, bucket)?;
        }
        contents.revision = contents.revision.max(contents.compacted);
        Ok(contents)
    }

    fn bucket<S: Source>(
        &mut self,
        file: &mut Reader<S>,
        name: &[u8],
        bucket: &Bucket,
    ) -> Result<(), ReadError<S::Error>> {
        file.walk(bucket, &mut |key, value| {
            match name {
                b"key" => self.version(key, value)?,
                b"meta" => self.meta(key, value)?,
                b"lease" => self.leases.push(lease(value)?),
                b"alarm" => self.alarms.extend(alarm(key)?),
                b"auth" => self.users.flag(key, value)?,
                b"authRoles" => self.users.role(key, value)?,
                b"authUsers" => self.users.user(key, value)?,
                b"members" => self.members += 1,
                // What else is of the cluster that the file is from.
                _ => {}
            }
            Ok(())
        })
    }

    fn version(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        let version = key_bucket::decode(key, value)?;
        self.revision = version.mod_revision();
        // etcd notes a revision that it has moved on to without a change, as one of no key.
        if version.key().is_empty() {
            return Ok(());
        }
        self.version_count += 1;
        self.versions.push(match &mut self.pager {
            Some(file_pager) => {
                let indexed = file_pager.page(&version);
                file_pager.pager.take_values();
                indexed
            }
            None => version,
        });
        Ok(())
    }

    fn meta(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        match key {
            b"scheduledCompactRev" | b"finishedCompactRev" => {
                let (revision, _) = key_bucket::decode_revision(value)
                    .ok_or_else(|| format!("{} is not a revision", key.escape_ascii()))?;
                self.compacted = self.compacted.max(revision);
            }
            b"consistent_index" => {
                let index = value.try_into().map_err(|_| "consistent_index is not a number".to_owned())?;
                self.applied_index = u64::from_be_bytes(index);
            }
            b"storageVersion" => self.storage_version = Some(String::from_utf8_lossy(value).into_owned()),
            _ => {}
        }
        Ok(())
    }

    fn check_schema(&self) -> Result<(), String> {
        let Some(version) = &self.storage_version else { return Ok(()) };
        let mut numbers = version.split('.').map(|number| number.parse().ok());
        let (Some(Some(major)), Some(Some(minor))) = (numbers.next(), numbers.next()) else {
            return Err(format!("invalid storage version {version:?}"));
        };
        if (Release { major, minor }) > crate::release::simulated::newest_release() {
            return Err(format!(
                "storage version {version} is newer than {}, the latest that this release reads: downgrade the \
                 file with etcdutl migrate, or use a newer release of detcd",
                Release::THIS
            ));
        }
        Ok(())
    }

    /// The newest revision.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The compacted revision; −1 where there is none.
    pub fn compacted_revision(&self) -> i64 {
        self.compacted
    }

    /// The index of the last entry that etcd recorded as applied.
    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// Describes the permissions that are not imported. etcd 3.4 stores invalid ones, which grant nothing there.
    pub fn dropped(&self) -> &[String] {
        &self.users.dropped
    }

    /// How many versions and leases there are.
    pub fn counts(&self) -> (usize, usize) {
        (self.version_count, self.leases.len())
    }

    /// Whether a member can go on from it without the log beside it. It can where nothing was asked for since
    /// `etcdutl snapshot restore` made both. Elsewhere only a cluster's only member can: among several each stands at an index
    /// of its own, and they would begin with different states.
    ///
    /// # Errors
    /// Why not.
    pub fn check_can_go_on(&self, newest: u64) -> Result<(), String> {
        if newest != 0 && self.members != 1 {
            return Err(format!(
                "it belongs to a cluster of {} members, which may each have applied a different index",
                self.members
            ));
        }
        self.check_holds_all_up_to(newest)
    }

    /// Whether it holds all that the log beside it asks for (see `EtcdLog::newest_request`).
    ///
    /// # Errors
    /// It does not.
    pub fn check_holds_all_up_to(&self, newest: u64) -> Result<(), String> {
        if newest <= self.applied_index {
            return Ok(());
        }
        Err(format!(
            "its WAL reaches index {newest}, but its database only index {}: etcd was not shut down cleanly",
            self.applied_index
        ))
    }

    /// Moves the revision on, and compacts there: clients of the cluster that the file is from, which has gone on since,
    /// do not take a revision for one that they know.
    ///
    /// # Errors
    /// The revision would be too large to count on from.
    pub fn bump(&mut self, by: u64) -> Result<(), String> {
        let bumped = i64::try_from(by).ok().and_then(|by| self.revision.checked_add(by));
        let bumped = bumped.filter(|bumped| *bumped < 1 << 62);
        self.revision = bumped.ok_or_else(|| {
            format!("cannot bump revision {} by {by}: the result is too large", self.revision)
        })?;
        self.compacted = self.revision;
        Ok(())
    }

    /// The first state of a new cluster.
    ///
    /// # Errors
    /// No run of requests could have made such a state.
    pub fn into_state(self, cluster: &InitialCluster) -> Result<State, String> {
        let Contents { versions, mut leases, alarms, users, revision, compacted, pager, .. } = self;
        let Rebuilt { store: mut mvcc, leased } = rebuild(revision, compacted, versions, Forgotten::LeftOut)?;
        if let Some(FilePager { pager, .. }) = pager {
            *mvcc.values_mut() = pager.finish(Vec::new(), Vec::new(), None)?;
        }
        leases.sort_unstable_by_key(|lease| lease.id);
        // etcd does not number its grants.
        let grants = leases.len() as u64;
        for (number, lease) in (1..).zip(&mut leases) {
            lease.grant_number = number;
        }
        let mut leases = Lessor::from_leases(grants, leases).map_err(|error| error.to_string())?;
        attach_keys(leased, &mut leases)?;
        let auth = users.into_auth();
        Ok(State { mvcc, leases, alarms, auth, ..State::first(cluster) })
    }
}

/// `leasepb.Lease`.
pub(super) fn lease(value: &[u8]) -> Result<Lease, String> {
    let protobuf::Lease { id, ttl_secs: granted, remaining_ttl_secs: remaining } = protobuf::decode(value)?;
    if id == 0 || granted < 1 {
        return Err(format!("lease {id} has an invalid TTL of {granted} s"));
    }
    // etcd notes nothing as 0.
    let remaining_ttl_secs = Some(remaining).filter(|left| (1..=granted).contains(left));
    Ok(Lease { id: LeaseId(id), grant_number: 0, granted_ttl_secs: granted, remaining_ttl_secs })
}

/// `etcdserverpb.AlarmMember`; none where its kind is none.
fn alarm(key: &[u8]) -> Result<Option<Alarm>, String> {
    let AlarmMember { member, kind: found } = protobuf::decode(key)?;
    let kinds = [AlarmKind::NoSpace, AlarmKind::Corrupt];
    let kind = kinds.into_iter().find(|kind| alarm_number(*kind) == found);
    Ok(kind.map(|kind| Alarm { kind, member: MemberId(member) }))
}
