//! `detcd util salvage`.

mod archived;

use crate::backup::{self, Location};
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::Flag;
use crate::ctl::output;
use archived::Archived;
use detcd_archive::Target;
use detcd_embed::owner::Owner;
use detcd_embed::status_line;
use detcd_member::disk::Disk;
use detcd_member::disk::overlay::Overlay;
use detcd_member::disk::real::RealDisk;
use detcd_member::member::offline;
use detcd_member::member::salvage::{Losses, OnLostEntry, Repairs, Salvage};
use detcd_member::metrics::Metrics;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::task::spawn_blocking;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "salvage",
    takes: "[flags]",
    about: "List the data that a stopped member cannot read, and continue without it",
    flags: &[
        Flag::text("data-dir", "", "Data directory of a stopped member"),
        Flag::text("archive", "", "Take what is lost from this archive of `detcd backup`"),
        Flag::text("identity", "", "Private keys of an encrypted archive"),
        Flag::number("to-revision", "Use the archive only up to this revision"),
        Flag::switch(
            "skip-lost-entries",
            "Also apply the intact WAL entries behind a lost one; their compares may have other results",
        ),
        Flag::switch("dry-run", "List the losses, and change nothing"),
        Flag::switch("force-new-cluster", "Also remove all other members from the cluster, permanently"),
    ],
    does: Does::Work(|call| Box::pin(salvage(call))),
    ..PLAIN
};

async fn salvage(call: Call) -> Result<(), Failure> {
    let dir = PathBuf::from(call.given.text("data-dir"));
    if dir.as_os_str().is_empty() || !call.given.plain.is_empty() {
        return Err(Failure::bad_arguments("salvage requires --data-dir, and takes no arguments"));
    }
    let salvaged = salvage_dir(&call, &dir).await;
    if !call.given.is_on("dry-run") {
        Owner::of([dir.join("member")]).take_data_dir(&dir).map_err(Failure::error)?;
    }
    salvaged
}

fn archived(call: &Call) -> Result<Option<Archived>, Failure> {
    let given = &call.given;
    if !given.has("archive") {
        return match ["identity", "to-revision"].into_iter().find(|flag| given.has(flag)) {
            Some(flag) => Err(Failure::bad_arguments(format!("--{flag} requires --archive"))),
            None => Ok(None),
        };
    }
    Ok(Some(Archived {
        location: Location::parse(&given.text("archive"))
            .map_err(|problem| Failure::bad_arguments(format!("--archive: {problem}")))?,
        identity_file: given.has("identity").then(|| given.text("identity").into()),
        target: if given.has("to-revision") {
            Target::Revision(given.number("to-revision"))
        } else {
            Target::Latest
        },
    }))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, Failure> {
    spawn_blocking(work).await.expect("it does not panic").map_err(Failure::error)
}

async fn examine(
    disk: Arc<dyn Disk>,
    dir: &Path,
    mut archived: Option<Archived>,
    on_lost_entry: OnLostEntry,
) -> Result<Salvage, Failure> {
    let mut backups = Vec::new();
    if let Some(archived) = &mut archived {
        archived.location.fingerprint = offline::fingerprint_of(&*disk, dir).await;
        let archived = archived.clone();
        let checkpoint = offline::checkpoint_revisions(&*disk, dir).await;
        backups = blocking(move || archived.read(checkpoint)).await?;
    }
    let examined =
        Salvage::examine_with(&disk, dir, backups, on_lost_entry, &status_line::progress("checking values"))
            .await;
    let salvage = examined.map_err(|error| Failure::error(error.to_string()))?;
    if let Some(Archived { location, .. }) = archived {
        let (text, fingerprint) = (location.text.clone(), salvage.fingerprint());
        if !blocking(move || backup::lists_member(&location, fingerprint)).await? {
            let problem =
                format!("archive {text} is not of the member in {}; nothing was changed", dir.display());
            return Err(Failure::error(problem).hint("name this cluster's archive, or use `detcd restore`"));
        }
    }
    Ok(salvage)
}

async fn salvage_dir(call: &Call, dir: &Path) -> Result<(), Failure> {
    let on_lost_entry =
        if call.given.is_on("skip-lost-entries") { OnLostEntry::Skip } else { OnLostEntry::Stop };
    let disk = RealDisk::start(Metrics::new().disk).map_err(|error| Failure::error(error.to_string()))?;
    let disk = if call.given.is_on("dry-run") { Overlay::on(Arc::new(disk)) } else { Arc::new(disk) };
    let salvage = examine(disk, dir, archived(call)?, on_lost_entry).await?;
    if let Some(revision) = salvage.torn_after {
        output::line(format!(
            "the WAL has an invalid record after revision {revision}: either a crash interrupted that write, or later writes are lost"
        ))?;
    }
    let others: Vec<String> = salvage.other_members().iter().map(ToString::to_string).collect();
    let removes_others = !others.is_empty() && call.given.is_on("force-new-cluster");
    if salvage.losses == Losses::default() && salvage.repairs == Repairs::default() && !removes_others {
        return output::line(format!("nothing is lost; {} was left unchanged", dir.display()));
    }
    // Before the commit, so that an interruption cannot lose the list.
    print(&salvage.losses)?;
    print_lost_log(&salvage, on_lost_entry)?;
    print_repairs(&salvage)?;
    if call.given.is_on("dry-run") {
        if removes_others {
            output::line(format!("would remove the members {}", others.join(", ")))?;
        }
        return output::line(format!("dry run: {} was left unchanged", dir.display()));
    }
    if !others.is_empty() && !removes_others {
        let problem =
            format!("the cluster has other members ({}), which may have this data", others.join(", "));
        return Err(Failure::error(problem).hint(
            "start this member while they are running, and it repairs itself; if most members are lost or damaged, \
             stop all, compare their losses with --dry-run, and add --force-new-cluster on the one that loses least",
        ));
    }
    let is_lossless = salvage.is_lossless();
    let committed = salvage.commit_with(&status_line::progress("writing values")).await;
    let revision = committed.map_err(|error| Failure::error(error.to_string()))?;
    if is_lossless {
        return output::line(format!(
            "repaired {}: nothing is lost, and the revision is {revision}",
            dir.display()
        ));
    }
    if !others.is_empty() {
        output::line(format!(
            "removed the members {}; never start them from their data directories again",
            others.join(", ")
        ))?;
    }
    output::line(format!(
        "salvaged {}: the history is compacted, and the revision is now {revision}",
        dir.display()
    ))
}

fn print_lost_log(salvage: &Salvage, on_lost_entry: OnLostEntry) -> Result<(), Failure> {
    let Losses { log: Some((segment, revision)), later_entries, .. } = &salvage.losses else { return Ok(()) };
    let has_skipped = on_lost_entry == OnLostEntry::Skip && *later_entries > 0;
    let (which, segment) = (if has_skipped { "some" } else { "any" }, segment.display());
    output::line(format!(
        "lost {which} writes after revision {revision}, because {segment} is corrupt or missing"
    ))?;
    if has_skipped {
        output::line(format!(
            "applied {later_entries} later entries, whose compares may have other results now"
        ))?;
    } else if *later_entries > 0 {
        output::line(format!(
            "{later_entries} later entries are intact; only a salvage with --skip-lost-entries applies them"
        ))?;
    }
    let auth = if salvage.is_auth_enabled() { "enabled" } else { "DISABLED" };
    output::line(format!(
        "changes of leases, users and roles may be lost too; authentication is {auth} in the salvaged state"
    ))
}

fn print_repairs(Salvage { repairs, losses, .. }: &Salvage) -> Result<(), Failure> {
    if let Some(revision) = repairs.replaced_at {
        return output::line(format!("took all keys and leases from the archive, at revision {revision}"));
    }
    if let Some(run) = repairs.index.as_ref().filter(|_| losses.index.is_none()) {
        output::line(format!("rebuilt the index entries of {}", run.display()))?;
    }
    if repairs.values > 0 {
        output::line(format!("recovered {} values", repairs.values))?;
    }
    Ok(())
}

fn print(losses: &Losses) -> Result<(), Failure> {
    for (key, revision) in &losses.keys {
        output::line(format!("lost key \"{}\" (value of revision {revision})", key.escape_ascii()))?;
    }
    if losses.old_versions > 0 {
        output::line(format!(
            "lost {} values that were already overwritten or deleted",
            losses.old_versions
        ))?;
    }
    for (key, revision) in &losses.reads {
        let key = key.escape_ascii();
        output::line(format!(
            "a write after revision {revision} reads the lost value of \"{key}\", and may have another result now"
        ))?;
    }
    if let Some((run, revisions)) = &losses.index {
        output::line(format!(
            "lost changes of revisions {} to {}, because {} is corrupt or missing: their keys may be absent, older or undeleted",
            revisions.start(),
            revisions.end(),
            run.display()
        ))?;
    }
    if losses.is_index_unverified {
        output::line(
            "the checkpoint's hash does not confirm the rebuilt index: leases may differ, and with them the results of later writes; \
             keys from an archive are wrong if this member went back to a copy of its directory after they were archived",
        )?;
    }
    if losses.is_meta_corrupt {
        output::line("member/meta is corrupt or missing, but no write is lost with it")?;
    }
    if losses.is_covered_log_corrupt {
        output::line("a WAL segment is corrupt or missing, but no write is lost with it")?;
    }
    Ok(())
}
