//! Flags for monitoring, logging and tracing.

use super::{Flag, Form, works};

pub(super) const MONITORING: &[Flag] = &[
    works(
        "enable-pprof",
        Form::Boolean,
        "false",
        "Serve CPU profiles at /debug/pprof/profile on the client port",
    ),
    works(
        "metrics",
        Form::Choice(&["basic", "extensive"]),
        "basic",
        "Metrics to export: basic, or extensive to add gRPC latency histograms",
    ),
    works("listen-metrics-urls", Form::Urls, "", "Additional URLs that serve only health checks and metrics"),
    works(
        "console",
        Form::Choice(&["off", "loopback", "on"]),
        "loopback",
        "Client ports that serve the web console at /console/: none (off), those reachable only from this \
         machine (loopback) or all (on)",
    ),
];

pub(super) const LOGGING: &[Flag] = &[
    works("logger", Form::Text, "zap", "Log style; only zap is accepted"),
    works(
        "log-outputs",
        Form::List,
        "default",
        "Log destinations: any of stderr, stdout and file paths, or just default (stderr) or systemd/journal",
    ),
    works(
        "log-level",
        Form::Choice(&["debug", "info", "warn", "error", "panic", "fatal"]),
        "info",
        "Minimum log level: debug, info, warn or error; panic and fatal are treated as error",
    ),
    works("log-format", Form::Text, "json", "Log format: json, or console (tab-separated)"),
    works("enable-log-rotation", Form::Boolean, "false", "Rotate the file in --log-outputs by size"),
    works(
        "log-rotation-config-json",
        Form::Text,
        "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}",
        "Log rotation settings: maxsize (MiB per file), maxage (days) and maxbackups (files) to retain, \
         where 0 means unlimited, localtime (in file names) and compress (gzip)",
    ),
    works(
        "warning-unary-request-duration",
        Form::Duration,
        "300ms",
        "Log unary requests that take longer than this; at most one line per second",
    ),
];

pub(super) const TRACING: &[Flag] = &[
    works(
        "enable-distributed-tracing",
        Form::Boolean,
        "false",
        "Export request spans to an OpenTelemetry collector",
    ),
    works("distributed-tracing-address", Form::Text, "localhost:4317", "Collector address (OTLP over gRPC)"),
    works(
        "distributed-tracing-service-name",
        Form::Text,
        "etcd",
        "Service name in spans; identifies the cluster",
    ),
    works("distributed-tracing-instance-id", Form::Text, "", "Instance ID in spans; identifies this member"),
    works(
        "distributed-tracing-sampling-rate",
        Form::Number { of: "spans per million", min: i64::MIN as i128, max: i64::MAX as i128 },
        "0",
        "Requests sampled per million, among those that the client does not trace",
    ),
];
