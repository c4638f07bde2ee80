//! Builds the simulator a second time, with the seeded bugs, and passes the command line on to that build.
//!
//! The patches are applied to copies of the sources in the target directory, and a rustc wrapper substitutes
//! the copies. Manifests and third-party crates are shared with the ordinary build.

use crate::bugs;
use detcd_source_edits::copy;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// The sources that may be patched. `sim/seeded-bugs/rustc-wrapper` names them too.
const PATCHED: [&str; 2] = ["engine/src", "server/member/src"];
const EXAMPLE: &str = "seeded_bugs";

/// Runs this process's command line in the build with seeded bugs.
pub(super) fn delegate() -> Result<ExitCode, String> {
    let program = build()?;
    if std::env::current_exe().is_ok_and(|current| program.canonicalize().is_ok_and(|built| built == current))
    {
        return Err(format!(
            "{} was built without `--cfg seeded_bugs`; check the crate name in sim/seeded-bugs/rustc-wrapper",
            program.display()
        ));
    }
    let status = Command::new(&program).args(std::env::args_os().skip(1)).status();
    let status = status.map_err(|error| format!("{}: {error}", program.display()))?;
    Ok(if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn build() -> Result<PathBuf, String> {
    let root = Path::new(env!("SIM_DIR")).parent().expect("sim/ is in the repository");
    let target = super::target_directory();
    let sources = target.join("seeded-bugs");
    patch(root, &sources)?;
    // Select packages as the ordinary build of this profile does, or cargo resolves other features and
    // rebuilds the dependencies: debug builds come from `cargo test`, release builds from `cargo run -p
    // detcd-sim`.
    let (profile, selection): (_, &[&str]) = match env!("PROFILE") == "debug" {
        true => ("debug", &["--workspace", "--profile", "test"]),
        false => ("release", &["--release", "--package", "detcd-sim"]),
    };
    eprintln!("building the simulator with seeded bugs");
    let status = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .current_dir(root)
        .args(["build", "--example", EXAMPLE, "--target-dir"])
        .arg(&target)
        .args(selection)
        .env("RUSTC_WORKSPACE_WRAPPER", bugs::directory().join("rustc-wrapper"))
        .env("DETCD_PATCHED_SOURCES", &sources)
        .status()
        .map_err(|error| format!("cannot run cargo: {error}"))?;
    if !status.success() {
        return Err(format!(
            "the build with seeded bugs failed; see the patches in {}",
            bugs::directory().display()
        ));
    }
    Ok(target.join(profile).join("examples").join(EXAMPLE))
}

fn patch(root: &Path, sources: &Path) -> Result<(), String> {
    let entries = bugs::entries()?;
    for edit in entries.iter().flat_map(|entry| &entry.edits) {
        if !PATCHED.iter().any(|directory| Path::new(&edit.file).starts_with(directory)) {
            return Err(format!("{}: only {PATCHED:?} can be patched", edit.written_at));
        }
    }
    let appended = [include_str!("../../../seeded-bugs/switch.rs"), ""];
    PATCHED
        .iter()
        .zip(appended)
        .try_for_each(|(from, appended)| copy(root, from, &sources.join(from), entries, appended))
}
