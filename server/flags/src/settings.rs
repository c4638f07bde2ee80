//! Builds a member's settings from the flag values, interpreting each as etcd does.

use super::auth_settings::AuthSettings;
use super::discovery_settings::FirstMembers;
use super::duration;
use super::gates::{self, GateState, SET_MEMBER_LOCAL_ADDR};
use super::log_settings::{self, LogLevel, LogSettings};
use super::notice::Notice;
use super::problem::{Problem, Refusal};
use super::reading::Reading;
use super::rules;
use super::table::{self, Kind};
use super::tls_settings::{Access, SideTls};
use super::trace_settings::{self, TraceSettings};
use super::values::{Values, is_available};
use detcd_engine::config::AutoCompaction;
use detcd_engine::membership::ChangeRules;
use detcd_engine::request::Secret;
use detcd_member::config::{InitialClusterState, ServerConfig};
use detcd_member::url::Url;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// etcd's quota where none is given.
pub(crate) const QUOTA_BYTES_DEFAULT: u64 = 2 * 1024 * 1024 * 1024;

const PROGRESS_INTERVAL: &str = "watch-progress-notify-interval";
/// etcd takes this for anything less.
const PROGRESS_INTERVAL_MS_MIN: u64 = 100;

/// How to run.
#[derive(Debug, PartialEq)]
pub struct Settings {
    /// The member.
    pub server: ServerConfig,
    /// Who says who the first members are.
    pub first_members: FirstMembers,
    /// `--listen-client-http-urls`: empty where clients' URLs serve HTTP too.
    pub listen_client_http_urls: Vec<Url>,
    /// `--take-over-client-urls`.
    #[doc(hidden)]
    pub take_over_client_urls: Vec<Url>,
    /// `--take-over-metrics-urls`.
    #[doc(hidden)]
    pub take_over_metrics_urls: Vec<Url>,
    /// `--listen-metrics-urls`.
    pub listen_metrics_urls: Vec<Url>,
    /// TLS with clients.
    pub client_tls: SideTls,
    /// TLS with other members.
    pub peer_tls: SideTls,
    /// The address that other members are called from; `None`: the system chooses one.
    pub local_address: Option<IpAddr>,
    /// `--self-signed-cert-validity`, in years.
    pub self_signed_years: u32,
    /// How clients prove who they are.
    pub auth: AuthSettings,
    /// `--host-whitelist` and `--cors`.
    pub access: Access,
    /// `--max-concurrent-streams`, its 0 replaced by the most there can be.
    pub calls_max: u32,
    /// `--grpc-keepalive-interval` and `--grpc-keepalive-timeout`, in milliseconds; 0 for no pings.
    pub ping_interval_ms: u64,
    pub ping_answer_max_ms: u64,
    /// `--socket-reuse-port`.
    pub shares_ports: bool,
    /// `--enable-grpc-gateway`.
    pub has_gateway: bool,
    /// `--enable-pprof`, which `--log-level=debug` brings along, as in etcd.
    pub has_profiles: bool,
    /// `--metrics` is `extensive`.
    pub has_extensive_metrics: bool,
    /// `--warning-unary-request-duration`.
    pub slow_call_after: Duration,
    /// `--warning-apply-duration`.
    pub slow_turn_after: Duration,
    /// `--force-new-cluster`.
    pub is_survivor: bool,
    /// `--memory-budget-bytes`; `None` for the host's limit.
    pub memory_budget_bytes: Option<u64>,
    /// `--strict-bootstrap`.
    pub is_strict_bootstrap: bool,
    /// `--auto-rejoin`.
    pub rejoins: bool,
    /// `--initial-cluster-witness`.
    pub initial_witness: Option<String>,
    /// `--leader-priority`.
    pub leader_priority: u64,
    /// `--compact-on-pressure`.
    #[doc(hidden)]
    pub compacts_on_pressure: bool,
    /// `--root-password`.
    #[doc(hidden)]
    pub root_password: Option<Secret>,
    /// `--root-password-file`.
    #[doc(hidden)]
    pub root_password_file: Option<PathBuf>,
    /// `ETCD_PROXY`, or the key `proxy`, asks for etcd's v2 proxy.
    #[doc(hidden)]
    pub is_v2_proxy: bool,
    /// All gates of `--feature-gates`.
    pub gates: Vec<GateState>,
    /// `--snapshot-catchup-entries`. It applies only if it is in `flags_given`.
    pub catchup_entries: u64,
    /// `--corrupt-check-time`; 0 for never.
    pub scrub_interval_ms: u64,
    /// The flags that were given, on the command line, as variables or in a file.
    pub flags_given: BTreeSet<&'static str>,
    /// Their values, without secrets.
    pub(crate) masked_flags: Vec<(String, String)>,
    /// Where spans of calls go; `None`: calls are not traced.
    pub traces: Option<TraceSettings>,
    /// What is logged, how and where.
    pub log: LogSettings,
    /// To be logged once logs can be.
    pub notices: Vec<Notice>,
}

impl Settings {
    /// Those for clients, and those for metrics.
    #[doc(hidden)]
    pub fn take_over_urls(&self) -> Vec<Url> {
        [&self.take_over_client_urls[..], &self.take_over_metrics_urls].concat()
    }
}

/// How to run by these values, or everything that keeps them from being run by.
pub(super) fn settings(values: &Values) -> Result<Settings, Refusal> {
    let mut reading = Reading { values, problems: values.check_forms() };
    let server = reading.server();
    let first_members = reading.first_members();
    let listen_client_http_urls = reading.more_urls("listen-client-http-urls");
    let listen_metrics_urls = reading.more_urls("listen-metrics-urls");
    let [take_over_client_urls, take_over_metrics_urls] = rules::take_over_urls(&mut reading, &server);
    let for_clients = [&server.listen_client_urls, &listen_client_http_urls, &take_over_client_urls];
    let for_clients = for_clients.map(Vec::as_slice).concat();
    let client_tls = reading.client_tls(&for_clients, [&listen_metrics_urls, &take_over_metrics_urls]);
    let peer_tls = reading.peer_tls(&server.listen_peer_urls);
    let access = reading.access();
    let auth = reading.auth();
    let self_signed_years = reading.self_signed_years(client_tls.is_automatic || peer_tls.is_automatic);
    let log = log_settings::read(&mut reading);
    let traces = trace_settings::read(&mut reading);
    reading.unavailable();
    rules::check(&mut reading, &server);
    let mut notices = reading.notices();
    notices.extend(unused_certificate("client", &client_tls, &for_clients));
    notices.extend(unused_certificate("peer", &peer_tls, &server.listen_peer_urls));
    let gates = values.gates();
    let interval_ms = |flag| duration::parse_ms(values.text(flag)).unwrap_or(0);
    let given = |flag| Some(values.text(flag)).filter(|text| !text.is_empty());
    let (local_address, without) = local_address(&gates, &server.initial_advertise_peer_urls);
    notices.extend(without);
    notices.extend(odd_values(values));
    if !reading.problems.is_empty() {
        return Err(Refusal { notices, ..Refusal::new(reading.problems) });
    }
    Ok(Settings {
        server,
        first_members,
        listen_client_http_urls,
        take_over_client_urls,
        take_over_metrics_urls,
        listen_metrics_urls,
        client_tls,
        peer_tls,
        local_address,
        self_signed_years,
        auth,
        access,
        calls_max: calls_max(values),
        ping_interval_ms: interval_ms("grpc-keepalive-interval"),
        ping_answer_max_ms: interval_ms("grpc-keepalive-timeout"),
        shares_ports: values.boolean("socket-reuse-port"),
        has_gateway: values.boolean("enable-grpc-gateway"),
        has_profiles: values.boolean("enable-pprof") || log.level == LogLevel::Debug,
        has_extensive_metrics: values.text("metrics") == "extensive",
        slow_call_after: Duration::from_millis(interval_ms("warning-unary-request-duration")),
        slow_turn_after: Duration::from_millis(interval_ms("warning-apply-duration")),
        memory_budget_bytes: u64::try_from(values.number("memory-budget-bytes")).ok().filter(|it| *it > 0),
        is_strict_bootstrap: is_strict_bootstrap(values),
        rejoins: values.boolean("auto-rejoin"),
        initial_witness: given("initial-cluster-witness").map(str::to_owned),
        leader_priority: u64::try_from(values.number("leader-priority")).unwrap_or(0),
        compacts_on_pressure: values.boolean("compact-on-pressure"),
        root_password: given("root-password").map(|text| Secret::new(text.to_owned())),
        root_password_file: given("root-password-file").map(PathBuf::from),
        is_v2_proxy: values.is_v2_proxy,
        is_survivor: values.boolean("force-new-cluster"),
        gates,
        catchup_entries: u64::try_from(values.number("snapshot-catchup-entries")).unwrap_or(0),
        scrub_interval_ms: interval_ms("corrupt-check-time"),
        flags_given: values.flags.keys().copied().collect(),
        masked_flags: values.masked(),
        traces,
        log,
        notices,
    })
}

fn calls_max(values: &Values) -> u32 {
    match u32::try_from(values.number("max-concurrent-streams")) {
        Ok(0) | Err(_) => u32::MAX,
        Ok(calls) => calls,
    }
}

/// The files that `detcd init` wrote in release c29e6e2c lack the flag, and are recognized by their token.
fn is_strict_bootstrap(values: &Values) -> bool {
    let digits = values.text("initial-cluster-token").strip_prefix("detcd-").unwrap_or_default();
    let is_from_init = values.flags.contains_key("config-file")
        && digits.len() == 16
        && u64::from_str_radix(digits, 16).is_ok();
    values.boolean("strict-bootstrap")
        || values.boolean("auto-rejoin")
        || is_from_init && !values.flags.contains_key("strict-bootstrap")
}

fn unused_certificate(side: &'static str, tls: &SideTls, urls: &[Url]) -> Option<Notice> {
    (tls.settings.certificate.is_some() && !urls.iter().any(|url| url.is_tls))
        .then_some(Notice::UnusedCertificate(side))
}

impl Reading<'_> {
    fn server(&mut self) -> ServerConfig {
        let values = self.values;
        let name = values.text("name").to_owned();
        let initial_advertise_peer_urls =
            self.urls("initial-advertise-peer-urls", rules::advertised_peer_url);
        let initial_cluster = self.initial_cluster(&name, &initial_advertise_peer_urls);
        let is_new = values.text("initial-cluster-state") != "existing";
        let number = |flag| u64::try_from(values.number(flag)).expect("its form has no less");
        // No gRPC message is larger.
        let size = |flag| u32::try_from(values.number(flag)).unwrap_or(u32::MAX) as usize;
        ServerConfig {
            data_dir: data_dir(values).into(),
            wal_dir: Some(values.text("wal-dir")).filter(|dir| !dir.is_empty()).map(PathBuf::from),
            is_without_syncs: values.boolean("unsafe-no-fsync"),
            listen_client_urls: self.urls("listen-client-urls", rules::bound_url),
            advertise_client_urls: self.urls("advertise-client-urls", rules::advertised_client_url),
            listen_peer_urls: self.urls("listen-peer-urls", rules::bound_url),
            initial_advertise_peer_urls,
            initial_cluster,
            initial_cluster_state: if is_new {
                InitialClusterState::New
            } else {
                InitialClusterState::Existing
            },
            initial_cluster_token: values.text("initial-cluster-token").to_owned(),
            heartbeat_interval_ms: number("heartbeat-interval"),
            election_timeout_ms: number("election-timeout"),
            asks_before_elections: values.boolean("pre-vote"),
            snapshot_commands_min: number("snapshot-count"),
            request_bytes_max: size("max-request-bytes"),
            txn_ops_max: size("max-txn-ops"),
            learner_serves_reads: values.boolean("learner-serves-reads"),
            auto_compaction: self.auto_compaction(),
            quota_bytes: match u64::try_from(values.number("quota-backend-bytes")) {
                Ok(0) => QUOTA_BYTES_DEFAULT,
                Ok(bytes) => bytes,
                Err(_) => u64::MAX,
            },
            watch_progress_interval_ms: self.progress_interval_ms(),
            change_rules: ChangeRules {
                is_strict: values.boolean("strict-reconfig-check"),
                // Less than none is none.
                learners_max: u32::try_from(values.number("max-learners").max(0)).unwrap_or(u32::MAX),
            },
            name,
        }
    }

    fn self_signed_years(&mut self, is_used: bool) -> u32 {
        let years = u32::try_from(self.values.number("self-signed-cert-validity")).unwrap_or(u32::MAX);
        if years == 0 && is_used {
            self.contradiction("selfSignedCertValidity is invalid,it should be greater than 0");
        }
        years
    }

    /// URLs to listen on, of a flag that need not be given.
    pub(super) fn more_urls(&mut self, flag: &'static str) -> Vec<Url> {
        if self.values.text(flag).is_empty() { Vec::new() } else { self.urls(flag, rules::bound_url) }
    }

    /// `name=url`, comma-separated; a name may come again with another URL.
    fn initial_cluster(&mut self, name: &str, advertised: &[Url]) -> BTreeMap<String, Vec<Url>> {
        let flag = "initial-cluster";
        let text = self.values.text(flag);
        if text.is_empty() {
            return BTreeMap::from([(name.to_owned(), advertised.to_vec())]);
        }
        let mut members: BTreeMap<String, BTreeSet<Url>> = BTreeMap::new();
        for pair in text.split(',') {
            let Some((name, url)) = pair.trim().split_once('=').filter(|(name, _)| !name.is_empty()) else {
                self.misread(flag, "name=http://host:port, comma-separated");
                break;
            };
            match Url::parse(url) {
                // The same again is one, as in etcd.
                Ok(url) => _ = members.entry(name.to_owned()).or_default().insert(url),
                Err(expected) => {
                    self.misread(flag, &format!("name=URL with {expected}"));
                    break;
                }
            }
        }
        members.into_iter().map(|(name, urls)| (name, urls.into_iter().collect())).collect()
    }

    fn auto_compaction(&mut self) -> AutoCompaction {
        let flag = "auto-compaction-retention";
        let text = self.values.text(flag);
        if self.values.text("auto-compaction-mode") == "revision" {
            return match text.parse::<i64>() {
                Ok(0) => AutoCompaction::Off,
                Ok(revisions) if revisions > 0 => AutoCompaction::Revisions(revisions),
                _ => {
                    self.misread(
                        flag,
                        "a number of revisions, 0 or more (--auto-compaction-mode is revision)",
                    );
                    AutoCompaction::Off
                }
            };
        }
        let ms = match text.parse::<u64>() {
            Ok(hours) => hours.checked_mul(3_600_000),
            Err(_) => duration::parse_ms(text),
        };
        match ms {
            Some(0) => AutoCompaction::Off,
            Some(ms) => AutoCompaction::PeriodMs(ms),
            None => {
                self.misread(flag, "hours, or a duration such as 5m or 72h, not negative");
                AutoCompaction::Off
            }
        }
    }

    /// 0 is the default, as in etcd.
    fn progress_interval_ms(&self) -> u64 {
        let flag = table::find(PROGRESS_INTERVAL).expect("a flag of the table");
        match duration::parse_ms(self.values.text(flag.name)) {
            Some(ms) if ms > 0 => ms.max(PROGRESS_INTERVAL_MS_MIN),
            _ => duration::parse_ms(flag.default).expect("the default is a duration"),
        }
    }

    /// What is asked for and not there.
    fn unavailable(&mut self) {
        for (name, given) in &self.values.flags {
            let flag = table::find(name).expect("a flag of the table");
            if let Kind::NotBuilt(what) = flag.kind
                && flag.form.check(&given.text).is_ok()
                && !is_available(flag, &given.text)
            {
                let text = format!("{}: {what} is not available in this release", given.named());
                self.problems.push(Problem::setting(text));
            }
        }
    }

    fn notices(&self) -> Vec<Notice> {
        let mut notices: Vec<Notice> =
            self.values.ignored.iter().cloned().map(Notice::NoLongerSupported).collect();
        notices.extend(
            self.values.removed.iter().cloned().map(|(name, why)| Notice::MeansNothing { name, why }),
        );
        for (name, given) in &self.values.flags {
            let flag = table::find(name).expect("a flag of the table");
            notices.extend(rules::deprecation(given, &format!("--{name}")).map(Notice::Deprecated));
            if let Kind::MeansNothing(why) = flag.kind
                && !flag.form.is_same(&given.text, flag.default)
            {
                notices.push(Notice::MeansNothing { name: given.named(), why });
            }
        }
        for (gate, given) in &self.values.gates {
            let instead = format!("--feature-gates={gate}=true");
            notices.extend(rules::deprecation(given, &instead).map(Notice::Deprecated));
        }
        for (gate, (on, given)) in self.values.gates_set().unwrap_or_default() {
            let gate = gates::find(gate);
            if let Kind::MeansNothing(why) = gate.kind
                && on != gate.default
            {
                let name = format!("{} ({}={on})", given.named(), gate.name);
                notices.push(Notice::MeansNothing { name, why });
            }
        }
        notices
    }
}

/// What is told of values that are no mistake.
fn odd_values(values: &Values) -> Option<Notice> {
    let progress_ms = duration::parse_ms(values.text(PROGRESS_INTERVAL)).unwrap_or_default();
    let is_raised = (1..PROGRESS_INTERVAL_MS_MIN).contains(&progress_ms);
    is_raised.then_some(Notice::ProgressIntervalRaised)
}

/// Where the gate is on, the first that is an address by which other machines could know this one, or that there is none.
fn local_address(gates: &[GateState], advertised: &[Url]) -> (Option<IpAddr>, Option<Notice>) {
    if !gates.iter().any(|gate| gate.name == SET_MEMBER_LOCAL_ADDR && gate.is_on) {
        return (None, None);
    }
    let mut addresses = advertised.iter().filter_map(|url| url.host()?.parse::<IpAddr>().ok());
    let found = addresses.find(|address| !address.is_loopback() && !address.is_unspecified());
    (found, found.is_none().then_some(Notice::NoLocalAddress))
}

/// `--data-dir`, or what it is where it is empty.
pub(super) fn data_dir(values: &Values) -> String {
    match values.text("data-dir") {
        "" => format!("{}.etcd", values.text("name")),
        data_dir => data_dir.to_owned(),
    }
}
