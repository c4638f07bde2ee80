//! `version`: prints the compatible etcd version.

use crate::ctl::command::{Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::output;
use detcd_member::wire::maintenance::ETCD_VERSION;

pub(in crate::ctl) const CTL: Command = Command {
    name: "version",
    about: "Print the compatible etcd version",
    does: Does::Work(|_| Box::pin(async { print("etcdctl") })),
    ..PLAIN
};

pub(in crate::ctl) const UTIL: Command =
    Command { does: Does::Work(|_| Box::pin(async { print("etcdutl") })), ..CTL };

fn print(name: &str) -> Result<(), Failure> {
    let api = ETCD_VERSION.rsplit_once('.').map_or(ETCD_VERSION, |(api, _)| api);
    output::line(format!("{name} version: {ETCD_VERSION}\nAPI version: {api}"))
}
