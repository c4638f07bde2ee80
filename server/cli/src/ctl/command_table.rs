//! The command trees of `ctl`, `util` and `detcd` itself.

use super::command::{Command, Does, PLAIN};
use super::commands::{
    alarm, auth, cert, check, compaction, console, del, doctor, downgrade, du, elect, endpoint, gateway, get,
    grpc_proxy, history, init, lease, lock, maintenance, make_mirror, member, offline, put, revert, role,
    rollout, salvage, snapshot, top, txn, user, version, watch,
};
use super::flag::{Flag, Kind};
use super::{completion, global_flags, help};

/// Those of `etcdctl`.
pub(super) static CTL: Command = Command {
    about: "Command-line client for detcd and etcd, compatible with etcdctl",
    shared_flags: global_flags::FLAGS,
    does: Does::Choose(&[
        &compaction::COMMAND,
        &del::COMMAND,
        &get::COMMAND,
        &lease::COMMAND,
        &put::COMMAND,
        &txn::COMMAND,
        &watch::COMMAND,
        &alarm::COMMAND,
        &maintenance::DEFRAG,
        &downgrade::COMMAND,
        &endpoint::COMMAND,
        &member::COMMAND,
        &maintenance::MOVE_LEADER,
        &snapshot::COMMAND,
        &elect::COMMAND,
        &lock::COMMAND,
        &auth::COMMAND,
        &role::COMMAND,
        &user::COMMAND,
        &doctor::COMMAND,
        &du::COMMAND,
        &top::COMMAND,
        &history::COMMAND,
        &revert::COMMAND,
        &check::COMMAND,
        &completion::COMMAND,
        &help::HELP,
        &make_mirror::COMMAND,
        &help::OPTIONS,
        &version::CTL,
    ]),
    ..PLAIN
};

/// Those of `etcdutl`.
pub(super) static UTIL: Command = Command {
    about: "Offline tools for snapshot files and data directories, compatible with etcdutl",
    shared_flags: &[
        Flag::new(Kind::Duration, "timeout", "10s", "Ignored: no file lock is taken"),
        Flag::text("write-out", "simple", "Output format").letter('w').one_of(global_flags::FORMATS),
    ],
    does: Does::Choose(&[
        &completion::COMMAND,
        &offline::DEFRAG,
        &offline::HASHKV,
        &help::HELP,
        &offline::MIGRATE,
        &help::OPTIONS,
        &rollout::COMMAND,
        &salvage::COMMAND,
        &offline::SNAPSHOT,
        &version::UTIL,
    ]),
    ..PLAIN
};

/// The subcommands of `detcd` that use this parser.
pub(super) static TOP_LEVEL: Command = Command {
    about: "Set up, check or proxy a cluster",
    does: Does::Choose(&[
        &cert::COMMAND,
        &console::COMMAND,
        &doctor::STANDALONE,
        &gateway::COMMAND,
        &grpc_proxy::COMMAND,
        &init::COMMAND,
    ]),
    ..PLAIN
};
