//! What a member tells of itself.

use super::{Flag, Form, works};

pub(super) const MONITORING: &[Flag] = &[
    works(
        "enable-pprof",
        Form::Boolean,
        "false",
        "Serve profiles of the processor's time at /debug/pprof/profile of the client port",
    ),
    works(
        "metrics",
        Form::Choice(&["basic", "extensive"]),
        "basic",
        "Which metrics there are; extensive has histograms of calls",
    ),
    works("listen-metrics-urls", Form::Urls, "", "URLs to listen on for health checks and metrics alone"),
    works(
        "console",
        Form::Choice(&["off", "loopback", "on"]),
        "loopback",
        "Which client ports have /console/, a page about the member: none (off), those that only this machine \
         reaches (loopback), or all (on)",
    ),
];

pub(super) const LOGGING: &[Flag] = &[
    works("logger", Form::Text, "zap", "Whose log lines to imitate: zap's"),
    works(
        "log-outputs",
        Form::List,
        "default",
        "Where log lines go: default (stderr), stderr, stdout, paths of files, or systemd/journal alone",
    ),
    works(
        "log-level",
        Form::Choice(&["debug", "info", "warn", "error", "panic", "fatal"]),
        "info",
        "The least level that is logged; panic and fatal are logged as error",
    ),
    works("log-format", Form::Text, "json", "How lines are written: json, or console with tabs in between"),
    works(
        "enable-log-rotation",
        Form::Boolean,
        "false",
        "Set the file of --log-outputs aside when it has grown large",
    ),
    works(
        "log-rotation-config-json",
        Form::Text,
        "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}",
        "When: maxsize (MiB); what is kept of it: maxage (days), maxbackups (files), 0 is any; \
         localtime (in names of files); compress (gzip)",
    ),
    works(
        "warning-unary-request-duration",
        Form::Duration,
        "300ms",
        "A call that took longer is logged, one a second at most",
    ),
];

pub(super) const TRACING: &[Flag] = &[
    works(
        "enable-distributed-tracing",
        Form::Boolean,
        "false",
        "Send spans of calls to a collector of OpenTelemetry",
    ),
    works(
        "distributed-tracing-address",
        Form::Text,
        "localhost:4317",
        "The collector's address, for OTLP over gRPC",
    ),
    works("distributed-tracing-service-name", Form::Text, "etcd", "What the cluster is called in spans"),
    works("distributed-tracing-instance-id", Form::Text, "", "What this member is called in spans"),
    works(
        "distributed-tracing-sampling-rate",
        Form::Number { of: "spans per million", min: i64::MIN as i128, max: i64::MAX as i128 },
        "0",
        "Of a million calls that their clients do not trace, how many are",
    ),
];
