//! Parses the flags that select how the initial members discover each other.

use super::duration;
use super::reading::Reading;
use super::table;
use super::tls_settings::TlsSettings;
use detcd_engine::request::Secret;
use detcd_member::url::Url;
use std::collections::BTreeSet;
use std::time::Duration;

/// Who says who the first members are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FirstMembers {
    /// `--initial-cluster`, or nobody: then this member is alone.
    Listed,
    /// SRV records.
    InDns {
        /// `--discovery-srv`.
        domain: String,
        /// `--discovery-srv-name`.
        suffix: String,
    },
    /// Another etcd, in which they register.
    Registered(Box<DiscoveryService>),
}

/// The other etcd, and how to talk to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscoveryService {
    /// `--discovery-endpoints`.
    pub endpoints: Vec<Url>,
    /// `--discovery-token`.
    pub token: Secret,
    /// `--discovery-dial-timeout`.
    pub dial_max: Duration,
    /// `--discovery-request-timeout`.
    pub request_max: Duration,
    /// `--discovery-keepalive-time`; `None` for no pings.
    pub ping_every: Option<Duration>,
    /// `--discovery-keepalive-timeout`.
    pub ping_answer_max: Duration,
    /// For the endpoints that have it.
    pub tls: TlsSettings,
    /// `--discovery-user` and `--discovery-password`.
    pub user: Option<(String, Secret)>,
}

impl Reading<'_> {
    pub(super) fn first_members(&mut self) -> FirstMembers {
        let (domain, suffix) = (self.values.text("discovery-srv"), self.values.text("discovery-srv-name"));
        if !self.values.text("discovery-endpoints").is_empty() {
            return FirstMembers::Registered(Box::new(self.discovery_service()));
        }
        match (domain, suffix) {
            ("", "") => FirstMembers::Listed,
            ("", _) => {
                self.contradiction("--discovery-srv-name is given without --discovery-srv");
                FirstMembers::Listed
            }
            _ => FirstMembers::InDns { domain: domain.to_owned(), suffix: suffix.to_owned() },
        }
    }

    fn discovery_service(&mut self) -> DiscoveryService {
        let tls = TlsSettings {
            client_certificate: self.pair("discovery-cert", "discovery-key"),
            trusted_ca: self.path("discovery-cacert"),
            is_self_signed: self.values.boolean("discovery-insecure-skip-tls-verify"),
            trusts_system: true,
            ..TlsSettings::default()
        };
        let is_tls_meant = !tls.files().is_empty()
            || tls.is_self_signed
            || !self.values.boolean("discovery-insecure-transport");
        let ping_every = duration::parse_ms(self.values.text("discovery-keepalive-time"));
        DiscoveryService {
            endpoints: self.discovery_endpoints(if is_tls_meant { "https" } else { "http" }),
            token: Secret::new(self.values.text("discovery-token").to_owned()),
            dial_max: self.time("discovery-dial-timeout"),
            request_max: self.time("discovery-request-timeout"),
            ping_every: ping_every.filter(|&ms| ms > 0).map(Duration::from_millis),
            ping_answer_max: self.time("discovery-keepalive-timeout"),
            tls,
            user: self.discovery_user(),
        }
    }

    /// Each once. Without a scheme of its own an endpoint has this one.
    fn discovery_endpoints(&mut self, scheme: &str) -> Vec<Url> {
        let flag = "discovery-endpoints";
        let mut endpoints = BTreeSet::new();
        for text in self.values.text(flag).split(',').map(str::trim) {
            if text.is_empty() {
                self.contradiction("--discovery-endpoints must not contain empty endpoints");
                break;
            }
            let url = if text.contains("://") {
                Url::parse(text)
            } else {
                Url::parse(&format!("{scheme}://{text}"))
            };
            match url {
                Ok(url) => _ = endpoints.insert(url),
                Err(expected) => {
                    self.misread(flag, expected);
                    break;
                }
            }
        }
        endpoints.into_iter().collect()
    }

    /// A time in which something must be done; 0 is the default.
    fn time(&self, flag: &'static str) -> Duration {
        let default = table::find(flag).expect("a flag of the table").default;
        let given = duration::parse_ms(self.values.text(flag)).filter(|&ms| ms > 0);
        Duration::from_millis(
            given.or_else(|| duration::parse_ms(default)).expect("the default is a duration"),
        )
    }

    fn discovery_user(&mut self) -> Option<(String, Secret)> {
        let (user, password) = (self.values.text("discovery-user"), self.values.text("discovery-password"));
        let (user, password) = match password {
            "" => user.split_once(':').unwrap_or((user, "")),
            _ => (user, password),
        };
        if user.is_empty() != password.is_empty() {
            self.contradiction(
                "--discovery-user and --discovery-password: set both a user and a password; detcd does \
                 not prompt for them",
            );
        }
        (!user.is_empty()).then(|| (user.to_owned(), Secret::new(password.to_owned())))
    }
}
