//! Flags for bootstrapping a cluster and for cluster-wide behaviour.

use super::{Flag, Form, means_nothing, not_built, works};

const NO_DISCOVERY_V2: &str =
    "v2 discovery (removed in etcd 3.7; use --discovery-token and --discovery-endpoints)";

pub(super) const FLAGS: &[Flag] = &[
    works(
        "initial-advertise-peer-urls",
        Form::Urls,
        "http://localhost:2380",
        "URLs at which peers reach this member",
    ),
    works(
        "initial-cluster",
        Form::Text,
        "",
        "Initial members, as name=URL,name=URL; empty means a single-member cluster. Used only on the first start",
    ),
    works(
        "initial-cluster-state",
        Form::Choice(&["new", "existing"]),
        "new",
        "With an empty data directory, new bootstraps the cluster in --initial-cluster and existing joins it",
    ),
    works(
        "initial-cluster-token",
        Form::Text,
        "etcd-cluster",
        "Distinguishes clusters that are bootstrapped with the same URLs",
    ),
    works(
        "advertise-client-urls",
        Form::Urls,
        "http://localhost:2379",
        "URLs at which clients reach this member",
    ),
    not_built("discovery", Form::Secret, "", "URL of a v2 discovery service", NO_DISCOVERY_V2),
    works(
        "discovery-token",
        Form::Secret,
        "",
        "Token that identifies the new cluster at the discovery service",
    ),
    works(
        "discovery-endpoints",
        Form::List,
        "",
        "Client URLs of the discovery service, an etcd cluster in which the initial members register. \
         Used only on the first start",
    ),
    works("discovery-dial-timeout", Form::Duration, "2s", "Connection timeout for the discovery service"),
    works("discovery-request-timeout", Form::Duration, "5s", "Request timeout for the discovery service"),
    works(
        "discovery-keepalive-time",
        Form::Duration,
        "2s",
        "Interval between pings to the discovery service; values below 10s are raised to 10s, and 0s \
         disables pings",
    ),
    works("discovery-keepalive-timeout", Form::Duration, "6s", "Timeout for those pings"),
    works(
        "discovery-insecure-transport",
        Form::Boolean,
        "true",
        "Use plaintext for discovery endpoints without a scheme, unless a discovery TLS flag is set",
    ),
    works(
        "discovery-insecure-skip-tls-verify",
        Form::Boolean,
        "false",
        "Do not verify the discovery service's certificate",
    ),
    works("discovery-cert", Form::Text, "", "Client certificate file for the discovery service"),
    works("discovery-key", Form::Text, "", "Private key file for --discovery-cert"),
    works("discovery-cacert", Form::Text, "", "CA file for verifying the discovery service"),
    works("discovery-user", Form::Secret, "", "User, or user:password, for the discovery service"),
    works("discovery-password", Form::Secret, "", "Password for the discovery service"),
    works(
        "discovery-fallback",
        Form::Choice(&["exit", "proxy"]),
        "exit",
        "Action when discovery fails; only exit is accepted",
    ),
    not_built("discovery-proxy", Form::Secret, "", "HTTP proxy for v2 discovery", NO_DISCOVERY_V2),
    works(
        "discovery-srv",
        Form::Text,
        "",
        "DNS domain whose SRV records list the initial members. Set DETCD_DNS_SERVER=address:port to \
         override the DNS server in /etc/resolv.conf",
    ),
    works("discovery-srv-name", Form::Text, "", "Suffix of the service name in the SRV records"),
    works(
        "initial-cluster-witness",
        Form::Text,
        "",
        "Name of the member of --initial-cluster that votes but stores no data",
    ),
    works(
        "auto-rejoin",
        Form::Boolean,
        "false",
        "With an empty data directory, replace this member's former self in a running cluster",
    ),
    works(
        "leader-priority",
        Form::Number { of: "points", min: 0, max: 1000 },
        "0",
        "Leadership moves to the healthy member with the highest priority",
    ),
    works(
        "strict-bootstrap",
        Form::Boolean,
        "false",
        "Bootstrap only after every initial member responds; join their cluster if it exists",
    ),
    works("strict-reconfig-check", Form::Boolean, "true", "Reject membership changes that would lose quorum"),
    works(
        "pre-vote",
        Form::Boolean,
        "true",
        "Enable Raft pre-vote, so that a member returning from a partition does not disrupt the cluster",
    ),
    works(
        "auto-compaction-retention",
        Form::Text,
        "0",
        "History to retain: hours or a duration such as 5m (periodic mode), or a number of revisions \
         (revision mode); 0 disables automatic compaction",
    ),
    works(
        "auto-compaction-mode",
        Form::Text,
        "periodic",
        "Unit of --auto-compaction-retention: periodic (time) or revision",
    ),
    works(
        "compact-on-pressure",
        Form::Boolean,
        "false",
        "Compact the oldest history before it fills the quota, the memory budget or the disk",
    ),
    means_nothing(
        "v2-deprecation",
        Form::Text,
        "write-only",
        "Deprecation phase of the v2 store",
        "detcd has no v2 store",
    ),
];
