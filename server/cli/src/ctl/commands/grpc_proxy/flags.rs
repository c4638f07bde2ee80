//! The flags of `grpc-proxy`: those of etcd's. What only tunes what is not here means nothing; what promises something that is
//! not here is refused.

use crate::ctl::flag::{Flag, Kind};
use crate::ctl::serving;

pub(super) const FLAGS: &[Flag] = &[
    serving::LISTEN,
    serving::ENDPOINTS,
    serving::DOMAIN,
    serving::SERVICE,
    serving::INSECURE,
    Flag::new(
        Kind::Duration,
        "endpoints-auto-sync-interval",
        "0s",
        "how often the cluster is asked for its members (0: never)",
    ),
    Flag::text(
        "advertise-client-url",
        "127.0.0.1:23790",
        "what clients are told to call in place of the members; empty: the members",
    ),
    Flag::text("resolver-prefix", "", "keys by which proxies of one cluster find each other"),
    Flag::number("resolver-ttl", "how many seconds those keys outlive their proxy"),
    Flag::text("namespace", "", "a prefix that all keys get, and clients do not see"),
    Flag::text("metrics-addr", "", "a URL for /metrics and /health alone"),
    Flag::switch("enable-pprof", "serve profiles of the processor's time at /debug/pprof/"),
    Flag::text("data-dir", "default.proxy", "where the certificate of --auto-tls is"),
    Flag::switch("debug", "log more, every call among it"),
    Flag::new(Kind::Number, "max-send-bytes", "1572864", "the longest request that is passed on (0: 2 GiB)"),
    Flag::new(
        Kind::Number,
        "max-recv-bytes",
        "2147483647",
        "the longest answer that is passed on (0: 2 GiB)",
    ),
    Flag::new(
        Kind::Number,
        "max-concurrent-streams",
        "4294967295",
        "how many calls a connection may have at once",
    ),
    Flag::new(
        Kind::Duration,
        "dial-keepalive-time",
        "0s",
        "how long a connection to a member is silent before a ping (10s at least)",
    ),
    Flag::new(Kind::Duration, "dial-keepalive-timeout", "20s", "how long such a ping waits for its answer"),
    Flag::switch("permit-without-stream", "ping members also while there are no calls"),
    Flag::new(
        Kind::Duration,
        "grpc-keepalive-min-time",
        "5s",
        "means nothing: a client may ping as often as it likes",
    ),
    Flag::new(
        Kind::Duration,
        "grpc-keepalive-interval",
        "2h0m0s",
        "how often a client is asked whether it is there (0: never)",
    ),
    Flag::new(
        Kind::Duration,
        "grpc-keepalive-timeout",
        "20s",
        "how long it may take to answer that (0: it is not asked)",
    ),
    Flag::text("cert", "", "the certificate to show to members; without a common name"),
    Flag::text("key", "", "its key"),
    Flag::text("cacert", "", "certificates of those who sign the members'"),
    Flag::switch("insecure-skip-tls-verify", "believe any member's certificate: for tests alone"),
    Flag::text("cert-file", "", "the certificate to show to clients"),
    Flag::text("key-file", "", "its key"),
    Flag::text("trusted-ca-file", "", "certificates of those who sign the clients', who need one then"),
    Flag::text("client-crl-file", "", "a list of clients' certificates that are revoked"),
    Flag::switch("auto-tls", "make a certificate to show to clients"),
    Flag::new(Kind::Number, "self-signed-cert-validity", "1", "how many years that one is good"),
    Flag::new(
        Kind::List,
        "listen-cipher-suites",
        "",
        "cipher suites for clients, by Go's names (default: all)",
    ),
    Flag::text("tls-min-version", "TLS1.2", "the oldest version of TLS for clients").one_of(VERSIONS),
    Flag::text("tls-max-version", "", "the newest version of TLS for clients").one_of(VERSIONS),
    Flag::switch("experimental-enable-grpc-logging", "as --debug"),
    Flag::switch("experimental-serializable-ordering", "not available in this release"),
    Flag::text("experimental-leasing-prefix", "", "not available in this release"),
];

/// Of TLS.
pub(super) const VERSIONS: &[&str] = &["TLS1.2", "TLS1.3"];
