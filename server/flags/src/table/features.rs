//! Checks and limits of a running member, what is unsafe, and where settings come from.

use super::{Flag, Form, means_nothing, number, works};

const COMPACTION: &str = "what a compaction has superseded leaves memory in slices between other work";

pub(super) const FLAGS: &[Flag] = &[
    works(
        "corrupt-check-time",
        Form::Duration,
        "0s",
        "Time between two looks at whether memory still holds all that was written; 0s is never",
    ),
    means_nothing(
        "compact-hash-check-time",
        Form::Duration,
        "1m",
        "Time between two comparisons of hashes, where the gate CompactHashCheck is on",
        "members compare the hashes of their states at every 64th entry",
    ),
    means_nothing(
        "compaction-batch-limit",
        Form::Number { of: "revisions", min: i64::MIN as i128, max: i64::MAX as i128 },
        "1000",
        "Most revisions that a compaction removes at once",
        COMPACTION,
    ),
    works(
        "peer-skip-client-san-verification",
        Form::Boolean,
        "false",
        "Take members' certificates wherever they come from",
    ),
    works(
        "watch-progress-notify-interval",
        Form::Duration,
        "10m",
        "How often idle watches that asked for it are told so; 100ms at least",
    ),
    works(
        "warning-apply-duration",
        Form::Duration,
        "100ms",
        "A turn of the main loop, which applies what has come, is logged above that, one a second at most",
    ),
    means_nothing(
        "bootstrap-defrag-threshold-megabytes",
        number("megabytes"),
        "0",
        "Defragment at the start where it frees so much",
        "Skipping defragmentation: there is no database file that needs it",
    ),
    works(
        "max-learners",
        Form::Number { of: "members", min: i64::MIN as i128, max: i64::MAX as i128 },
        "1",
        "Most learners in a cluster",
    ),
    works(
        "learner-serves-reads",
        Form::Boolean,
        "false",
        "As a learner, answer watches and serializable reads",
    ),
    means_nothing(
        "compaction-sleep-interval",
        Form::Duration,
        "10ms",
        "Pause between two batches of a compaction",
        COMPACTION,
    ),
    means_nothing(
        "downgrade-check-time",
        Form::Duration,
        "5s",
        "Time between two looks whether a downgrade is done",
        "whether a downgrade is done shows as soon as it is",
    ),
    means_nothing(
        "snapshot-catchup-entries",
        number("entries"),
        "5000",
        "Entries of the log that are kept for slow followers",
        "how much of the log is kept for them is bounded in bytes",
    ),
];

pub(super) const UNSAFE: &[Flag] = &[
    works(
        "force-new-cluster",
        Form::Boolean,
        "false",
        "The quorum is lost: go on as a cluster of this member alone, with its data. Removes all others for ever",
    ),
    works(
        "unsafe-no-fsync",
        Form::Boolean,
        "false",
        "Do not wait for the disk. A crash of the machine loses data: for tests",
    ),
];

pub(super) const CONFIGURATION: &[Flag] = &[works(
    "config-file",
    Form::Text,
    "",
    "Path to a file (YAML or JSON) with all settings; other flags and variables are then ignored",
)];

pub(super) const QUESTIONS: &[Flag] = &[
    works(
        "check-config",
        Form::Boolean,
        "false",
        "Say everything that is wrong with the settings, and exit: 0 or 1",
    ),
    works("print-config", Form::Boolean, "false", "Print every setting and where it comes from, and exit"),
    works("version", Form::Boolean, "false", "Print the version and exit"),
    works("help", Form::Boolean, "false", "Print this and exit"),
];
