//! Golden script tests. A script controls the network, disks, clients and clock of a small cluster of
//! complete members.
//!
//! Time advances only in `go`. A request is stepped and its effects are taken immediately, unless `gather`
//! defers this. Messages and writes then wait for `deliver`, `persist`, `run` or `go`. The cluster panics if
//! members ever disagree on the state hash at an applied index.

mod chances;
mod cluster;
mod command;
mod costs;
mod inputs;
mod memory;
mod parse;
mod script;
mod slices;
mod space;
mod words;

use cluster::Cluster;
use command::Command;

test_each_file::test_each_path! { in "./engine/src/engine/testscripts" => run }

fn run(path: &std::path::Path) {
    let _probe = path
        .ends_with("inflight_snapshot_log_retention_is_bounded")
        .then(|| crate::simulation::require_probe("follower_given_up"));
    let _probe = path
        .ends_with("inflight_snapshot_retains_log")
        .then(|| crate::simulation::require_probe("log_kept_for_snapshot"));
    goldenscript::run(&mut Cluster::default(), path).expect("the script can be read");
}

impl goldenscript::Runner for Cluster {
    type Command = Command;

    fn run(
        &mut self,
        command: &Command,
        _context: &goldenscript::Context,
    ) -> Result<String, Box<dyn std::error::Error>> {
        self.perform(command)?;
        Ok(std::mem::take(&mut self.out))
    }
}
