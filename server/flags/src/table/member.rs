//! Flags for a single member: listeners, storage and request limits.

use super::{Flag, Form, means_nothing, number, works};

const NO_BBOLT: &str = "detcd does not use bbolt; it has its own storage engine";
const SEGMENTS: &str = "detcd retains two snapshots and the WAL after them";
const PEER_STREAMS: &str = "peer streams have their own timeouts";
const PINGS: &str = "client pings are cheap and are not rate-limited";

pub(super) const FLAGS: &[Flag] = &[
    works("name", Form::Text, "default", "Human-readable name of this member"),
    works("data-dir", Form::Text, "", "Data directory; defaults to <name>.etcd"),
    works(
        "wal-dir",
        Form::Text,
        "",
        "Separate directory for the WAL, for example on another disk; set it on the first start",
    ),
    works(
        "snapshot-count",
        number("commands"),
        "10000",
        "Minimum number of commands between snapshots, unless they exceed 64 MiB",
    ),
    works("heartbeat-interval", number("milliseconds"), "100", "Raft heartbeat interval in milliseconds"),
    works(
        "election-timeout",
        number("milliseconds"),
        "1000",
        "Milliseconds without a heartbeat before an election starts; at least five heartbeat intervals",
    ),
    means_nothing(
        "initial-election-tick-advance",
        Form::Boolean,
        "true",
        "Shorten the first election timeout after a start",
        "a member waits for an election timeout after every start",
    ),
    works(
        "listen-peer-urls",
        Form::Urls,
        "http://localhost:2380",
        "URLs to listen on for peers; each host must be an IP address or localhost",
    ),
    works(
        "listen-client-urls",
        Form::Urls,
        "http://localhost:2379",
        "URLs to listen on for clients; each host must be an IP address or localhost",
    ),
    works(
        "listen-client-http-urls",
        Form::Urls,
        "",
        "URLs to listen on for HTTP only; --listen-client-urls then serves only gRPC",
    ),
    works(
        "take-over-client-urls",
        Form::Urls,
        "",
        "etcd's --listen-client-urls on this host, where clients are served after `detcd migrate --cutover`",
    ),
    works(
        "take-over-metrics-urls",
        Form::Urls,
        "",
        "etcd's --listen-metrics-urls on this host, which move with --take-over-client-urls",
    ),
    means_nothing("max-snapshots", number("files"), "5", "Number of snapshot files to retain", SEGMENTS),
    means_nothing("max-wals", number("files"), "5", "Number of WAL files to retain", SEGMENTS),
    means_nothing("memory-mlock", Form::Boolean, "false", "Lock database pages in memory", NO_BBOLT),
    works(
        "quota-backend-bytes",
        Form::Number { of: "bytes", min: i64::MIN as i128, max: i64::MAX as i128 },
        "0",
        "Space quota in bytes, above which writes are rejected; 0 means 2 GiB, and a negative value \
         disables the quota",
    ),
    works(
        "memory-budget-bytes",
        number("bytes"),
        "0",
        "Memory available to this member, at least 64 MiB; sizes the caches and limits the key index. 0 means the \
         cgroup limit or the host's memory",
    ),
    means_nothing(
        "backend-bbolt-freelist-type",
        Form::Text,
        "map",
        "bbolt freelist type: array or map",
        NO_BBOLT,
    ),
    means_nothing(
        "backend-batch-interval",
        Form::Duration,
        "0s",
        "Maximum time between database commits; 0s means 100ms",
        NO_BBOLT,
    ),
    means_nothing(
        "backend-batch-limit",
        Form::Number { of: "operations", min: i64::MIN as i128, max: i64::MAX as i128 },
        "0",
        "Maximum operations per database commit; 0 means 10000",
        NO_BBOLT,
    ),
    works(
        "max-txn-ops",
        Form::Number { of: "operations", min: 1, max: u64::MAX as i128 },
        "128",
        "Maximum operations per transaction",
    ),
    works(
        "max-request-bytes",
        Form::Number { of: "bytes", min: 1, max: u64::MAX as i128 },
        "1572864",
        "Maximum size of a client request in bytes",
    ),
    works(
        "max-concurrent-streams",
        Form::Number { of: "streams", min: 0, max: u32::MAX as i128 },
        "4294967295",
        "Maximum concurrent streams per client connection; 0 means unlimited",
    ),
    means_nothing(
        "grpc-keepalive-min-time",
        Form::Duration,
        "5s",
        "Minimum interval between client pings",
        PINGS,
    ),
    works(
        "grpc-keepalive-interval",
        Form::Duration,
        "2h",
        "Interval between pings to each client, at least 1s; 0s disables pings",
    ),
    works(
        "grpc-keepalive-timeout",
        Form::Duration,
        "20s",
        "Close a connection whose ping is not acknowledged within this time; 0s disables pings",
    ),
    works(
        "socket-reuse-port",
        Form::Boolean,
        "false",
        "Set SO_REUSEPORT on listening sockets, so that other processes can bind the same port",
    ),
    means_nothing(
        "socket-reuse-address",
        Form::Boolean,
        "false",
        "Set SO_REUSEADDR on listening sockets, so that a port can be rebound immediately",
        "SO_REUSEADDR is always set",
    ),
    works("enable-grpc-gateway", Form::Boolean, "true", "Serve the JSON gateway on the client port"),
    means_nothing(
        "raft-read-timeout",
        Form::Duration,
        "5s",
        "Read timeout for peer connections",
        PEER_STREAMS,
    ),
    means_nothing(
        "raft-write-timeout",
        Form::Duration,
        "5s",
        "Write timeout for peer connections",
        PEER_STREAMS,
    ),
    works(
        "feature-gates",
        Form::Text,
        "",
        "Feature gates to enable or disable, as Name=true,Other=false; see the list below",
    ),
];
