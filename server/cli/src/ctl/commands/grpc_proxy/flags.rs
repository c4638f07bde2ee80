//! The flags of etcd's `grpc-proxy`. Tuning flags that do not apply are ignored; flags for missing features are rejected.

use crate::ctl::flag::{Flag, Kind};
use crate::ctl::proxy_setup;

pub(super) const FLAGS: &[Flag] = &[
    proxy_setup::LISTEN,
    proxy_setup::ENDPOINTS,
    proxy_setup::DOMAIN,
    proxy_setup::SERVICE,
    proxy_setup::INSECURE,
    Flag::new(
        Kind::Duration,
        "endpoints-auto-sync-interval",
        "0s",
        "Interval for refreshing the endpoints from the member list (0: never)",
    ),
    Flag::text(
        "advertise-client-url",
        "127.0.0.1:23790",
        "Address reported to clients in member lists; if empty, the real members are reported",
    ),
    Flag::text("resolver-prefix", "", "Key prefix under which the proxies of a cluster register"),
    Flag::number("resolver-ttl", "TTL of the registration, in seconds"),
    Flag::text("namespace", "", "Prefix added to every key, invisibly to clients"),
    Flag::text("metrics-addr", "", "Additional URL that serves only /metrics and /health"),
    Flag::switch("enable-pprof", "Serve CPU profiles at /debug/pprof/"),
    Flag::text("data-dir", "default.proxy", "Directory for the --auto-tls certificate"),
    Flag::switch("debug", "Log at debug level, including every request"),
    Flag::new(Kind::Number, "max-send-bytes", "1572864", "Maximum request size in bytes (0: 2 GiB)"),
    Flag::new(Kind::Number, "max-recv-bytes", "2147483647", "Maximum response size in bytes (0: 2 GiB)"),
    Flag::new(
        Kind::Number,
        "max-concurrent-streams",
        "4294967295",
        "Maximum concurrent streams per client connection",
    ),
    Flag::new(
        Kind::Duration,
        "dial-keepalive-time",
        "0s",
        "Idle time before pinging a member (raised to at least 10s)",
    ),
    Flag::new(
        Kind::Duration,
        "dial-keepalive-timeout",
        "20s",
        "Time to wait for a member to acknowledge a ping",
    ),
    Flag::switch("permit-without-stream", "Ping members even when no request is active"),
    Flag::new(Kind::Duration, "grpc-keepalive-min-time", "5s", "Ignored: client pings are not rate-limited"),
    Flag::new(
        Kind::Duration,
        "grpc-keepalive-interval",
        "2h0m0s",
        "Interval between keepalive pings to clients (0: no pings)",
    ),
    Flag::new(
        Kind::Duration,
        "grpc-keepalive-timeout",
        "20s",
        "Time to wait for a client to acknowledge a ping (0: no pings)",
    ),
    Flag::text("cert", "", "Client certificate presented to members; must have no common name"),
    Flag::text("key", "", "Private key for --cert"),
    Flag::text("cacert", "", "CA file for verifying the members' certificates"),
    Flag::switch(
        "insecure-skip-tls-verify",
        "Do not verify the members' certificates (insecure; for testing only)",
    ),
    Flag::text("cert-file", "", "Server certificate presented to clients"),
    Flag::text("key-file", "", "Private key for --cert-file"),
    Flag::text("trusted-ca-file", "", "Require client certificates signed by a CA in this file (mTLS)"),
    Flag::text("client-crl-file", "", "Revocation list (CRL) for client certificates"),
    Flag::switch("auto-tls", "Generate a self-signed server certificate"),
    Flag::new(
        Kind::Number,
        "self-signed-cert-validity",
        "1",
        "Validity of the --auto-tls certificate, in years",
    ),
    Flag::new(
        Kind::List,
        "listen-cipher-suites",
        "",
        "Cipher suites offered to clients, by their Go names [default: all]",
    ),
    Flag::text("tls-min-version", "TLS1.2", "Minimum TLS version for clients").one_of(VERSIONS),
    Flag::text("tls-max-version", "", "Maximum TLS version for clients").one_of(VERSIONS),
    Flag::switch("experimental-enable-grpc-logging", "Same as --debug"),
    Flag::switch("experimental-serializable-ordering", "Not available in this release"),
    Flag::text("experimental-leasing-prefix", "", "Not available in this release"),
];

/// Of TLS.
pub(super) const VERSIONS: &[&str] = &["TLS1.2", "TLS1.3"];
