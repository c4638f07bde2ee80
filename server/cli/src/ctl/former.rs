//! The replacements for commands and flags that etcdctl and etcdutl had up to version 3.5.

const USE_SNAPSHOT: &str = "back up with `etcdctl snapshot save FILE`, or `detcd backup`";

/// For an unknown command. `parent` is empty at the top level.
pub(super) fn command(parent: &str, name: &str) -> Option<String> {
    let instead = match name {
        "remove" if parent == "role" => "role delete",
        "remove" if parent == "user" => "user delete",
        _ if !parent.is_empty() => return None,
        "backup" => return Some(USE_SNAPSHOT.to_owned()),
        "check" | "migrate" => {
            return Some("detcd has no v2 store; move v3 data with `detcd migrate`".to_owned());
        }
        "cluster-health" => "endpoint health --cluster",
        "exec-watch" => "watch KEY -- COMMAND",
        "ls" => "get --prefix --keys-only",
        "mk" | "update" => "txn",
        "mkdir" | "set" | "setdir" | "updatedir" => "put",
        "rm" => "del",
        "rmdir" => "del --prefix",
        _ => return None,
    };
    Some(format!("that is a command of the v2 API; use `etcdctl {instead}`"))
}

/// For the error of an unknown flag.
pub(super) fn flag(error: &str) -> Option<String> {
    let short = || error.strip_prefix("unknown shorthand flag: '")?.get(..1);
    let instead = match error.strip_prefix("unknown flag: --").or_else(short)? {
        "ca-file" => "--cacert",
        "cert-file" => "--cert",
        "key-file" => "--key",
        "C" | "endpoint" | "peers" | "no-sync" => "--endpoints",
        "o" | "output" => "--write-out",
        "recursive" => "--prefix",
        "timeout" => "--dial-timeout",
        "total-timeout" => "--command-timeout",
        "ttl" => "--lease",
        "u" | "username" => "--user",
        "version" => "the command `version`",
        _ => return None,
    };
    Some(format!("that is a flag of the v2 API; use {instead}"))
}
