//! A counterpart of `etcd_client::ConnectOptions`, whose fields cannot be read.

use std::time::Duration;

/// The options that affect a simulated connection. Those for credentials, TLS and TCP are accepted and ignored, because the
/// simulated cluster has neither auth nor TLS.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ConnectOptions {
    pub(crate) timeout: Option<Duration>,
    pub(crate) connect_timeout: Option<Duration>,
    pub(crate) keep_alive: Option<(Duration, Duration)>,
    pub(crate) requires_leader: bool,
}

impl ConnectOptions {
    /// No timeouts and no pings.
    pub const fn new() -> ConnectOptions {
        ConnectOptions { timeout: None, connect_timeout: None, keep_alive: None, requires_leader: false }
    }

    /// Limits the wait for the response to a call, or for the start of a stream.
    pub fn with_timeout(self, timeout: Duration) -> ConnectOptions {
        ConnectOptions { timeout: Some(timeout), ..self }
    }

    /// Limits the wait for a connection.
    pub fn with_connect_timeout(self, timeout: Duration) -> ConnectOptions {
        ConnectOptions { connect_timeout: Some(timeout), ..self }
    }

    /// Pings the member during calls, and ends them if it does not respond.
    pub fn with_keep_alive(self, interval: Duration, timeout: Duration) -> ConnectOptions {
        ConnectOptions { keep_alive: Some((interval, timeout)), ..self }
    }

    /// Fails calls and ends streams on a member that has no leader.
    pub fn with_require_leader(self, requires_leader: bool) -> ConnectOptions {
        ConnectOptions { requires_leader, ..self }
    }

    /// Ignored.
    pub fn with_user(self, _name: impl Into<String>, _password: impl Into<String>) -> ConnectOptions {
        self
    }

    /// Ignored.
    pub fn with_auto_token_refresh(self, _enabled: bool) -> ConnectOptions {
        self
    }

    /// Ignored.
    pub fn with_tls<T>(self, _tls: T) -> ConnectOptions {
        self
    }

    /// Ignored.
    pub fn with_tcp_keepalive(self, _idle: Duration) -> ConnectOptions {
        self
    }

    /// Ignored.
    pub fn with_keep_alive_while_idle(self, _enabled: bool) -> ConnectOptions {
        self
    }
}
