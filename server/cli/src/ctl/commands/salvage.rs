//! `detcd util salvage`.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::Flag;
use crate::ctl::output;
use detcd_embed::owner::Owner;
use detcd_embed::status_line;
use detcd_member::disk::Disk;
use detcd_member::disk::real::RealDisk;
use detcd_member::member::salvage::{Losses, Salvage};
use detcd_member::metrics::Metrics;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "salvage",
    takes: "[flags]",
    about: "List the data that a stopped member cannot read, and continue without it",
    flags: &[
        Flag::text("data-dir", "", "Data directory of a stopped member"),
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
    Owner::of([dir.join("member")]).take_data_dir(&dir).map_err(Failure::error)?;
    salvaged
}

async fn salvage_dir(call: &Call, dir: &Path) -> Result<(), Failure> {
    let failed = |error: &dyn std::error::Error| Failure::error(error.to_string());
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::start(Metrics::new().disk).map_err(|error| failed(&error))?);
    let bar = status_line::bytes("checking values", 0);
    let progress = |done_bytes, total_bytes| {
        bar.set_length(total_bytes);
        bar.set_position(done_bytes);
    };
    let salvage = Salvage::examine(&disk, dir, &progress).await.map_err(|error| failed(&error))?;
    drop(bar);
    let others: Vec<String> = salvage.other_members().iter().map(ToString::to_string).collect();
    let removes_others = !others.is_empty() && call.given.is_on("force-new-cluster");
    if salvage.losses == Losses::default() && !removes_others {
        return output::line(format!("nothing is lost; {} was left unchanged", dir.display()));
    }
    // Before the commit, so that an interruption cannot lose the list.
    print(&salvage.losses)?;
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
    let revision = salvage.commit().await.map_err(|error| failed(&error))?;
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
    if let Some((segment, revision)) = &losses.log {
        output::line(format!(
            "lost any writes after revision {revision}, because {} is corrupt or missing",
            segment.display()
        ))?;
    }
    if losses.is_meta_corrupt {
        output::line("member/meta is corrupt or missing, but no write is lost with it")?;
    }
    if losses.is_covered_log_corrupt {
        output::line("a WAL segment is corrupt or missing, but no write is lost with it")?;
    }
    Ok(())
}
