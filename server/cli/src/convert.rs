//! `detcd convert`: prepares a data directory for an earlier release.

use crate::subcommand::{self, option};
use clap::{ArgMatches, Command};
use detcd_embed::owner::Owner;
use detcd_embed::status_line;
use detcd_member::disk::real::RealDisk;
use detcd_member::disk::{Disk, downgrade};
use detcd_member::metrics::Metrics;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

const ABOUT: &str = "\
Convert the data directory of a stopped member to an earlier format, so that an earlier release can start from it.

Formats 4 (release 0.1.1) and 3 rewrite only the manifests, and format 2 the index.
Format 1 needs free space for two copies of the data, and releases that read it hold all data in memory. An interrupted
conversion can be repeated. Starting this release converts the directory to the current format again.";

fn command() -> Command {
    Command::new("detcd convert").about(ABOUT).args([
        option("data-dir", "DIR", "Data directory to convert").required(true),
        option("to-format", "N", "Directory format to write")
            .required(true)
            .value_parser(["1", "2", "3", "4"]),
    ])
}

/// Runs `detcd convert` with the arguments after its name.
pub(crate) fn run(arguments: impl IntoIterator<Item = String>) -> ExitCode {
    let options = |matches: &ArgMatches| {
        Ok(["data-dir", "to-format"]
            .map(|name| matches.get_one::<String>(name).expect("it is required").clone()))
    };
    subcommand::run(command(), arguments, options, |[dir, format]: [String; 2]| {
        convert(Path::new(&dir), &format)
    })
}

fn convert(dir: &Path, format: &str) -> Result<String, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(|error| error.to_string())?;
    let disk: Arc<dyn Disk> =
        Arc::new(RealDisk::start(Metrics::new().disk).map_err(|error| error.to_string())?);
    let bar = status_line::bytes("converting a snapshot", 0);
    let progress = |written_bytes, total_bytes| {
        bar.set_length(total_bytes);
        bar.set_position(written_bytes);
    };
    let converted = match format {
        "1" => runtime.block_on(downgrade::to_format_1(&disk, dir, &progress)),
        "2" => runtime.block_on(downgrade::to_format_2(&disk, dir, &progress)),
        "3" => runtime.block_on(downgrade::to_format_3(&disk, dir)),
        _ => runtime.block_on(downgrade::to_format_4(&disk, dir)),
    };
    Owner::of([dir.join("member")]).take_data_dir(dir)?;
    converted.map_err(|error| error.to_string())?;
    Ok(format!("converted {} to format {format}", dir.display()))
}
