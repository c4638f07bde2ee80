//! Command errors: etcdctl's exit codes and error texts, with an optional hint.

use tonic::{Code, Status};

/// A failure whose kind says the code.
pub(super) const ERROR: u8 = 1;
pub(super) const BAD_CONNECTION: u8 = 2;
/// Of `txn` and `watch`, which read what to do.
pub(super) const INVALID_INPUT: u8 = 3;
/// A flag has a value that is none of its own.
pub(super) const BAD_FEATURE: u8 = 4;
pub(super) const INTERRUPTED: u8 = 5;
pub(super) const IO: u8 = 6;
pub(super) const BAD_ARGUMENTS: u8 = 128;
/// What shells see of one that was ended by SIGPIPE.
const PIPE_CLOSED: u8 = 141;

/// See the module.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) code: u8,
    /// Nothing is said where it is empty.
    pub(super) text: String,
    pub(super) hint: String,
}

impl Failure {
    pub(super) fn new(code: u8, text: impl Into<String>) -> Failure {
        Failure { code, text: text.into(), hint: String::new() }
    }

    pub(super) fn error(text: impl Into<String>) -> Failure {
        Failure::new(ERROR, text)
    }

    pub(super) fn bad_arguments(text: impl Into<String>) -> Failure {
        Failure::new(BAD_ARGUMENTS, text)
    }

    /// All was said already.
    pub(super) fn silent(code: u8) -> Failure {
        Failure::new(code, "")
    }

    /// Standard output takes nothing more.
    pub(super) fn of_output(error: &std::io::Error) -> Failure {
        match error.kind() {
            std::io::ErrorKind::BrokenPipe => Failure::silent(PIPE_CLOSED),
            _ => Failure::new(IO, format!("write /dev/stdout: {}", super::go_format::system_error(error))),
        }
    }

    pub(super) fn hint(mut self, hint: impl Into<String>) -> Failure {
        self.hint = hint.into();
        self
    }

    /// Where the text is said in another way.
    pub(super) fn say_hint(&self) {
        if !self.hint.is_empty() {
            eprintln!("Hint: {}", self.hint);
        }
    }

    pub(super) fn code(mut self, code: u8) -> Failure {
        self.code = code;
        self
    }

    /// With more around its text.
    pub(super) fn within(mut self, before: &str, behind: &str) -> Failure {
        self.text = format!("{before}{}{behind}", self.text);
        self
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Failure {
        let hint =
            HINTS.iter().find(|(part, _)| status.message().contains(part)).map_or("", |(_, hint)| hint);
        Failure::error(text(&status)).hint(hint)
    }
}

/// Those of etcd speak for themselves.
pub(super) fn text(status: &Status) -> String {
    if status.message().starts_with("etcdserver: ") {
        return status.message().to_owned();
    }
    let code = match status.code() {
        Code::Cancelled => "Canceled".to_owned(),
        code => format!("{code:?}"),
    };
    let message = in_words_of_go(status.message()).unwrap_or_else(|| status.message().to_owned());
    let code = if message.starts_with("grpc: received message") { "ResourceExhausted" } else { &code };
    format!("rpc error: code = {code} desc = {message}")
}

fn in_words_of_go(message: &str) -> Option<String> {
    let sizes = message.strip_prefix("Error, decoded message length too large: found ")?;
    let (found, limit) = sizes.split_once(" bytes, the limit is: ")?;
    Some(format!("grpc: received message larger than max ({found} vs. {})", limit.strip_suffix(" bytes")?))
}

/// By a part of what the member says.
const HINTS: &[(&str, &str)] = &[
    ("user name is empty", "authentication is enabled; pass --user NAME or set ETCDCTL_USER"),
    ("invalid user ID or password", "check the credentials; `user passwd NAME` changes a password"),
    ("invalid auth token", "obtain a new token, or authenticate with --user NAME"),
    (
        "permission denied",
        "`user get NAME --detail` lists a user's permissions; administrative commands need the root role",
    ),
    (
        "service detcdpb.Operations",
        "this command needs a member of a current detcd release, not etcd or a proxy",
    ),
    ("supports witnesses", "start or upgrade the other members, and try again"),
    ("method AddWitness", "upgrade every member to a release that supports witnesses"),
    ("method Diagnose", "upgrade the members; their release has no doctor"),
    ("method RevisionAt", "upgrade the members, or use a revision instead of a time"),
    ("method ReplaceMember", "upgrade the members, or use `member remove` and `member add`"),
    ("not supported for learner", "that endpoint is a learner or a witness; use a voting data member"),
    ("root user does not exist", "create it with `user add root`"),
    ("requested lease not found", "`lease list` shows the active leases"),
    (
        "database space exceeded",
        "free space with `compaction REVISION` and `defrag`, then run `alarm disarm`",
    ),
    (
        "request is too large",
        "send a smaller request, or raise the server's --max-request-bytes; if it deletes many keys, delete and compact in parts",
    ),
    ("too many operations in txn", "split the transaction, or raise the server's --max-txn-ops"),
    ("not enough started members", "start the members that `member list` shows as unstarted, or remove them"),
    ("unhealthy cluster", "`endpoint health --cluster` shows which members are down"),
    (
        "in sync with leader",
        "retry when the learner has caught up; `endpoint status --cluster` shows its Raft index",
    ),
    (
        "no leader",
        "a majority of members must be running; check with `endpoint status`, listing all members in --endpoints",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_is_formatted_like_grpc_go() {
        let said = |code, message: &str| Failure::from(Status::new(code, message)).text;
        let not_found = "etcdserver: requested lease not found";
        assert_eq!(said(Code::NotFound, not_found), not_found);
        assert_eq!(said(Code::Cancelled, "x"), "rpc error: code = Canceled desc = x");
        let large = "Error, decoded message length too large: found 47 bytes, the limit is: 10 bytes";
        assert_eq!(
            said(Code::OutOfRange, large),
            "rpc error: code = ResourceExhausted desc = grpc: received message larger than max (47 vs. 10)"
        );
    }
}
