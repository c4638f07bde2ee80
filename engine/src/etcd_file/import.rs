//! Imports a state from an etcd snapshot file, written by etcd or detcd. The file is untrusted and fully
//! validated.
//!
//! The membership and the log position are discarded, because a restored state starts a new cluster. A file
//! from a newer release is rejected rather than partially imported.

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

/// The reason that a file cannot be restored. None of its contents are used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportError<E> {
    /// The bytes cannot be read, or a page is damaged.
    Read(ReadError<E>),
    /// The pages are intact, but their contents are not a valid state.
    Content(String),
}

impl<E> From<ReadError<E>> for ImportError<E> {
    fn from(error: ReadError<E>) -> ImportError<E> {
        ImportError::Read(error)
    }
}

/// The decoded contents of a file.
#[derive(Debug)]
pub struct Contents {
    versions: Merge,
    version_count: usize,
    leases: Vec<Lease>,
    alarms: BTreeSet<Alarm>,
    users: ReadUsers,
    revision: i64,
    compacted: i64,
    /// The schema version; `None` if the file has none, as before etcd 3.6.
    storage_version: Option<String>,
    /// The applied index of the member that wrote the file.
    applied_index: u64,
    /// The number of members in the source cluster.
    members: usize,
    /// Assigns addresses to the values. `None` if the records in `versions` hold their values.
    pager: Option<FilePager>,
}

impl Contents {
    /// Reads a whole file, including its values.
    ///
    /// # Errors
    /// A page is damaged, or the contents are not etcd's or are newer than this release supports.
    pub fn read<S: Source>(file: &mut Reader<S>) -> Result<Contents, ImportError<S::Error>> {
        Contents::read_with(file, None)
    }

    /// Like `read`, but leaves the values in the file. The caller must write them to value files, using
    /// `value_pass`.
    ///
    /// # Errors
    /// Same as `read`.
    #[doc(hidden)]
    pub fn read_paged<S: Source>(file: &mut Reader<S>) -> Result<Contents, ImportError<S::Error>> {
        Contents::read_with(file, Some(FilePager::default()))
    }

    /// Returns the pass that reads the values. `None` unless this is the result of `read_paged`.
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
        // Check the schema first, because the other buckets may be in an unknown format.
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
                // The remaining buckets describe the source cluster.
                _ => {}
            }
            Ok(())
        })
    }

    fn version(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        let version = key_bucket::decode(key, value)?;
        self.revision = version.mod_revision();
        // etcd records a revision bump as a version with an empty key.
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

    /// The compacted revision, or −1 if there is none.
    pub fn compacted_revision(&self) -> i64 {
        self.compacted
    }

    /// The index of the last entry that etcd recorded as applied.
    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// Describes the permissions that are not imported. etcd 3.4 stores invalid ones, which grant nothing
    /// there.
    pub fn dropped(&self) -> &[String] {
        &self.users.dropped
    }

    /// The numbers of versions and leases.
    pub fn counts(&self) -> (usize, usize) {
        (self.version_count, self.leases.len())
    }

    /// Checks that a member can resume from this file without its WAL, whose newest request has index
    /// `newest`. That is safe if there were no requests since `etcdutl snapshot restore` created both.
    /// Otherwise the cluster must have a single member, because several members may have applied different
    /// indexes and would start with different states.
    ///
    /// # Errors
    /// The cluster has several members, or the file lacks requests that are in the WAL.
    pub fn check_can_go_on(&self, newest: u64) -> Result<(), String> {
        if newest != 0 && self.members != 1 {
            return Err(format!(
                "it belongs to a cluster of {} members, which may each have applied a different index",
                self.members
            ));
        }
        self.check_holds_all_up_to(newest)
    }

    /// Checks that the file includes every request in its WAL (see `EtcdLog::newest_request`).
    ///
    /// # Errors
    /// `newest` is beyond the file's applied index.
    pub fn check_holds_all_up_to(&self, newest: u64) -> Result<(), String> {
        if newest <= self.applied_index {
            return Ok(());
        }
        Err(format!(
            "its WAL reaches index {newest}, but its database only index {}: etcd was not shut down cleanly",
            self.applied_index
        ))
    }

    /// Raises the revision and compacts at the new one. The source cluster may have advanced since the
    /// backup, and its clients must not mistake a new revision for one that they have already seen.
    ///
    /// # Errors
    /// The new revision would be too close to overflowing.
    pub fn bump(&mut self, by: u64) -> Result<(), String> {
        let bumped = i64::try_from(by).ok().and_then(|by| self.revision.checked_add(by));
        let bumped = bumped.filter(|bumped| *bumped < 1 << 62);
        self.revision = bumped.ok_or_else(|| {
            format!("cannot bump revision {} by {by}: the result is too large", self.revision)
        })?;
        self.compacted = self.revision;
        Ok(())
    }

    /// Builds the initial state of a new cluster.
    ///
    /// # Errors
    /// The contents are inconsistent: no sequence of requests could have produced them.
    pub fn into_state(self, cluster: &InitialCluster) -> Result<State, String> {
        let Contents { versions, mut leases, alarms, users, revision, compacted, pager, .. } = self;
        let Rebuilt { store: mut mvcc, leased } = rebuild(revision, compacted, versions, Forgotten::Skipped)?;
        if let Some(FilePager { pager, .. }) = pager {
            *mvcc.values_mut() = pager.finish(Vec::new(), Vec::new(), None)?;
        }
        leases.sort_unstable_by_key(|lease| lease.id);
        // etcd has no grant numbers, so assign them in ID order.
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

/// Decodes a `leasepb.Lease`.
pub(super) fn lease(value: &[u8]) -> Result<Lease, String> {
    let protobuf::Lease { id, ttl_secs: granted, remaining_ttl_secs: remaining } = protobuf::decode(value)?;
    if id == 0 || granted < 1 {
        return Err(format!("lease {id} has an invalid TTL of {granted} s"));
    }
    // etcd stores 0 if the lease has no checkpoint.
    let remaining_ttl_secs = Some(remaining).filter(|left| (1..=granted).contains(left));
    Ok(Lease { id: LeaseId(id), grant_number: 0, granted_ttl_secs: granted, remaining_ttl_secs })
}

/// Decodes an `etcdserverpb.AlarmMember`. Returns `None` unless its type is NOSPACE or CORRUPT.
fn alarm(key: &[u8]) -> Result<Option<Alarm>, String> {
    let AlarmMember { member, kind: found } = protobuf::decode(key)?;
    let kinds = [AlarmKind::NoSpace, AlarmKind::Corrupt];
    let kind = kinds.into_iter().find(|kind| alarm_number(*kind) == found);
    Ok(kind.map(|kind| Alarm { kind, member: MemberId(member) }))
}
