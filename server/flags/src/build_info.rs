//! Identifies this build.

use std::sync::OnceLock;

/// Set at run time, so that a new commit rebuilds only the binary and not this crate's dependents.
static COMMIT: OnceLock<&str> = OnceLock::new();

/// An empty commit is unknown.
pub fn set_commit(commit: &'static str) {
    if !commit.is_empty() {
        COMMIT.get_or_init(|| commit);
    }
}

/// With etcd's text for an unknown one.
pub fn commit() -> &'static str {
    COMMIT.get().unwrap_or(&"Not provided")
}

/// The release, and the commit as SemVer build metadata.
pub(crate) fn full_version() -> String {
    let version = env!("CARGO_PKG_VERSION");
    COMMIT.get().map_or_else(|| version.to_owned(), |commit| format!("{version}+{commit}"))
}
