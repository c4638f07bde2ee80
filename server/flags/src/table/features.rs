//! Flags for runtime checks and limits, unsafe operations and configuration sources.

use super::{Flag, Form, means_nothing, number, works};

const COMPACTION: &str = "compaction frees memory incrementally between other work";

pub(super) const FLAGS: &[Flag] = &[
    works(
        "corrupt-check-time",
        Form::Duration,
        "0s",
        "Interval between corruption checks; an explicit 0s disables them, and without the flag they take 2% of the time",
    ),
    means_nothing(
        "compact-hash-check-time",
        Form::Duration,
        "1m",
        "Interval between hash comparisons with the CompactHashCheck gate",
        "members compare state hashes continuously",
    ),
    means_nothing(
        "compaction-batch-limit",
        Form::Number { of: "revisions", min: i64::MIN as i128, max: i64::MAX as i128 },
        "1000",
        "Maximum revisions removed per compaction batch",
        COMPACTION,
    ),
    works(
        "peer-skip-client-san-verification",
        Form::Boolean,
        "false",
        "Do not check a connecting peer's address against the SANs in its certificate",
    ),
    works(
        "watch-progress-notify-interval",
        Form::Duration,
        "10m",
        "Interval between progress notifications to idle watches that request them; at least 100ms",
    ),
    works(
        "warning-apply-duration",
        Form::Duration,
        "100ms",
        "Log main loop iterations, which apply entries, that take longer than this; at most one line per second",
    ),
    means_nothing(
        "bootstrap-defrag-threshold-megabytes",
        number("megabytes"),
        "0",
        "Defragment at startup if that frees at least this many megabytes",
        "Skipping defragmentation: detcd has no database file to defragment",
    ),
    works(
        "max-learners",
        Form::Number { of: "members", min: i64::MIN as i128, max: i64::MAX as i128 },
        "1",
        "Maximum number of learners in the cluster",
    ),
    works(
        "learner-serves-reads",
        Form::Boolean,
        "false",
        "Serve watches and serializable reads while this member is a learner",
    ),
    means_nothing(
        "compaction-sleep-interval",
        Form::Duration,
        "10ms",
        "Pause between compaction batches",
        COMPACTION,
    ),
    means_nothing(
        "downgrade-check-time",
        Form::Duration,
        "5s",
        "Interval between checks for a completed downgrade",
        "a completed downgrade is detected immediately",
    ),
    works(
        "snapshot-catchup-entries",
        number("entries"),
        "5000",
        "Writes that a follower may be behind before it gets a snapshot. Applies only if given; otherwise the WAL \
         is retained for followers up to the size of the state, between 256 MiB and 2 GiB",
    ),
];

pub(super) const UNSAFE: &[Flag] = &[
    works(
        "force-new-cluster",
        Form::Boolean,
        "false",
        "Recover from quorum loss: restart as a single-member cluster with this member's data. \
         Permanently removes all other members",
    ),
    works(
        "unsafe-no-fsync",
        Form::Boolean,
        "false",
        "Skip fsync. A machine crash loses data; use only for tests",
    ),
];

pub(super) const CONFIGURATION: &[Flag] = &[works(
    "config-file",
    Form::Text,
    "",
    "YAML or JSON configuration file; other flags and environment variables are then ignored",
)];

pub(super) const QUESTIONS: &[Flag] = &[
    works(
        "check-config",
        Form::Boolean,
        "false",
        "Validate the configuration, report all errors and exit with status 0 or 1",
    ),
    works("print-config", Form::Boolean, "false", "Print every setting with its source and exit"),
    works("version", Form::Boolean, "false", "Print the version and exit"),
    works("help", Form::Boolean, "false", "Print this help and exit"),
];
