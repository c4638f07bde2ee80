//! Values that do not go together, in etcd's words; what is not there; what means nothing.

use super::*;
use detcd_member::url::Url;

#[test]
fn conflicting_settings_are_rejected() {
    for (arguments, text) in [
        (
            &["--heartbeat-interval=300"][..],
            "--election-timeout[1000ms] should be at least as 5 times as --heartbeat-interval[300ms]",
        ),
        (
            &["--election-timeout=50001"],
            "--election-timeout[50001ms] is too long, and should be set less than 50000ms",
        ),
        (&["--heartbeat-interval=0"], "--heartbeat-interval must be >0 (set to 0ms)"),
        (&["--election-timeout=0"], "--election-timeout must be >0 (set to 0ms)"),
        (
            &["--listen-client-urls=http://127.0.0.1:1"],
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        ),
        (&["--listen-peer-urls=http://a.example:1"], "expected IP in URL for binding (http://a.example:1)"),
        (&["--listen-peer-urls=http://:2380"], "expected IP in URL for binding (http://:2380)"),
        (
            &["--listen-client-urls=http://b:1", "--advertise-client-urls=http://b:1"],
            "expected IP in URL for binding (http://b:1)",
        ),
        (
            &["--initial-advertise-peer-urls=http://:2380"],
            "--initial-advertise-peer-urls: \"http://:2380\" must be \"host:port\" (unexpected empty host (http://:2380))",
        ),
        (&["--advertise-client-urls=http://:2379"], "unexpected empty host (http://:2379)"),
        (&["--auto-compaction-mode=hourly"], "unknown auto-compaction-mode \"hourly\""),
        (&["--auto-compaction-mode="], "undefined auto-compaction-mode"),
        (&["--compact-hash-check-time=0s"], "--compact-hash-check-time must be >0 (set to 0s)"),
        (
            &["--discovery-srv=x", "--initial-cluster=a=http://b:1"],
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", ",
        ),
        (&["--discovery-token=x"], "both --discovery-token and --discovery-endpoints must be set"),
        (&["--discovery-fallback=proxy"], "--discovery-fallback can't be configured as \"proxy\""),
        (&["--tls-min-version=TLS1.1"], "unexpected TLS version \"TLS1.1\" (must be one of: TLS1.2, TLS1.3)"),
        (
            &["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"],
            "min version (TLS1.3) is greater than max version (TLS1.2)",
        ),
        (
            &["--tls-min-version=TLS1.3", "--cipher-suites=A"],
            "cipher suites cannot be configured when only TLS1.3 is enabled",
        ),
        (&["--listen-peer-urls=https://localhost:1"], "cannot listen on TLS for localhost:1"),
        (
            &["--listen-metrics-urls=https://localhost:1"],
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
        ),
        (&["--cert-file=a"], "--cert-file is given without --key-file"),
        (&["--peer-key-file=a"], "--peer-key-file is given without --peer-cert-file"),
        (&["--auto-tls", "--self-signed-cert-validity=0"], "selfSignedCertValidity is invalid"),
        (
            &["--peer-cert-allowed-cn=a", "--peer-cert-allowed-hostname=b"],
            "--peer-cert-allowed-cn and --peer-cert-allowed-hostname are mutually exclusive",
        ),
        (
            &["--feature-gates=LeaseCheckpointPersist=true"],
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint",
        ),
        (&["--logger=capnslog"], "--logger=capnslog is removed in v3.5"),
        (&["--logger=slog"], "unknown logger option \"slog\""),
        (&["--log-format=xml"], "unknown log format: xml, supported values json, console"),
        (&["--log-outputs=default,stderr"], "multi logoutput for \"default\" is not supported yet"),
        (&["--enable-log-rotation"], "--log-outputs requires a single file path when"),
        (&["--enable-log-rotation", "--log-outputs=a,b"], "--log-outputs requires a single file path when"),
    ] {
        refused(arguments, 1, text);
    }
    assert!(run(&["--election-timeout=50000", "--heartbeat-interval=10000"], &[]).is_ok());
}

#[test]
fn initial_cluster_must_match_name_and_advertised_urls() {
    let refusal =
        |arguments: &[&str]| run(arguments, &[]).unwrap().server.first_cluster().unwrap_err().to_string();
    assert!(
        refusal(&["--name=b", "--initial-cluster=a=http://a:1"]).contains("couldn't find local name \"b\"")
    );
    let differs = refusal(&["--name=a", "--initial-cluster=a=http://a:1"]);
    assert!(
        differs.contains("a=http://a:1 but --initial-advertise-peer-urls is http://localhost:2380"),
        "{differs}"
    );
    let twice = refusal(&["--initial-cluster=default=http://localhost:2380,b=http://localhost:2380"]);
    assert!(twice.contains("duplicate URL http://localhost:2380"), "{twice}");
}

#[test]
fn joining_member_must_be_in_initial_cluster() {
    let check = |arguments: &[&str]| {
        let existing = [&["--initial-cluster-state=existing", "--name=b"], arguments].concat();
        run(&existing, &[]).unwrap().server.check_first_start().map_err(|refusal| refusal.to_string())
    };
    assert_eq!(check(&["--initial-cluster=a=http://a:1,b=http://b:1"]), Ok(()));
    let unlisted = check(&["--initial-cluster=a=http://a:1"]).unwrap_err();
    assert!(unlisted.contains("couldn't find local name \"b\""), "{unlisted}");
    let twice = check(&["--initial-cluster=a=http://a:1,b=http://a:1"]).unwrap_err();
    assert!(twice.contains("duplicate URL http://a:1"), "{twice}");
}

#[test]
fn unsupported_values_are_rejected_but_defaults_accepted() {
    for (argument, text) in [
        ("--auth-token=other", "--auth-token: invalid auth options: unknown token type \"other\""),
        (
            "--discovery=x",
            "v2 discovery (removed in etcd 3.7; use --discovery-token and --discovery-endpoints)",
        ),
    ] {
        refused(&[argument], 1, text);
    }
    for default in [
        "--discovery=",
        "--bcrypt-cost=0xa",
        "--grpc-keepalive-interval=120m",
        "--feature-gates=PriorityRequest=false,AllAlpha=false",
    ] {
        assert_eq!(run(&[default], &[]).unwrap().notices, [], "{default}");
    }
}

#[test]
fn ignored_flag_warns_unless_set_to_default() {
    let told = |argument: &str| -> Vec<String> {
        let notices = run(&[argument], &[]).unwrap().notices;
        let names = notices.into_iter().map(|notice| match notice {
            Notice::MeansNothing { name, .. } | Notice::Deprecated(name) => name,
            other => panic!("{other:?}"),
        });
        names.collect()
    };
    assert_eq!(told("--max-wals=5"), Vec::<String>::new());
    assert_eq!(told("--backend-batch-interval=0ms"), Vec::<String>::new());
    assert_eq!(told("--max-wals=6"), ["--max-wals"]);
    assert_eq!(told("--socket-reuse-address"), ["--socket-reuse-address"]);
    assert_eq!(
        told("--feature-gates=LeaseCheckpoint=true,StopGRPCServiceOnDefrag=false"),
        ["--feature-gates (LeaseCheckpoint=true)"]
    );
    let deprecated = "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.";
    assert_eq!(told("--max-snapshots=5"), [deprecated]);
    assert_eq!(
        told("--experimental-initial-corrupt-check=true"),
        [
            "--experimental-initial-corrupt-check is deprecated in v3.6 and will be decommissioned in v3.7. Use \
             '--feature-gates=InitialCorruptCheck=true' instead.",
            "--experimental-initial-corrupt-check (InitialCorruptCheck=true)"
        ]
    );
    let ignored = run(&["-v", "--config=x", "--v", "--snapshot", "-v"], &[]).unwrap().notices;
    let names = ["v", "config", "snapshot"].map(|name| Notice::NoLongerSupported(name.to_owned()));
    assert_eq!(ignored, names);
}

#[test]
fn all_alpha_and_all_beta_set_gates_by_stage() {
    let parsed = gates::parse("AllAlpha=true,LeaseCheckpoint=false").unwrap();
    assert_eq!((parsed["LeaseCheckpoint"], parsed["InitialCorruptCheck"]), (false, true));
    assert!(!parsed.contains_key("FastLeaseKeepAlive"));
    assert!(!gates::parse(" AllBeta = F , ").unwrap()["FastLeaseKeepAlive"]);
    assert!(gates::parse("").unwrap().is_empty());
    let settings = run(&["--feature-gates=AllAlpha=true"], &[]).unwrap();
    let on: Vec<&str> = settings.gates.iter().filter(|gate| gate.is_on).map(|gate| gate.name).collect();
    assert!(on.contains(&"AllAlpha") && on.contains(&"LeaseCheckpoint"), "{on:?}");
    assert!(on.contains(&"FastLeaseKeepAlive") && !on.contains(&"AllBeta"), "{on:?}");
}

#[test]
fn pprof_is_enabled_by_flag_or_debug_log_level() {
    let are_served = |flags: &[&str]| run(flags, &[]).unwrap().has_profiles;
    assert!(are_served(&["--enable-pprof"]) && are_served(&["--log-level=debug"]) && !are_served(&[]));
}

#[test]
fn console_is_loopback_only_by_default() {
    let is_served = |flags: &[&str]| {
        let console = run(flags, &[]).unwrap().access.console;
        [true, false].map(|is_loopback| console.is_served(is_loopback))
    };
    assert_eq!(is_served(&[]), [true, false]);
    assert_eq!(is_served(&["--console=off"]), [false, false]);
    assert_eq!(is_served(&["--console=on"]), [true, true]);
    run(&["--console=everywhere"], &[]).unwrap_err();
}

#[test]
fn tracing_flags_apply_only_when_enabled() {
    let enabled = |flag: &str| run(&["--enable-distributed-tracing", flag], &[]);
    let expected = TraceSettings {
        address: Url::parse("http://localhost:4317").unwrap(),
        service: "etcd".to_owned(),
        instance: None,
        per_million: 1_000_000,
    };
    assert_eq!(enabled("--distributed-tracing-sampling-rate=1000000").unwrap().traces, Some(expected));
    assert_eq!(run(&["--distributed-tracing-sampling-rate=-1"], &[]).unwrap().traces, None);
    for (flag, text) in [
        ("--distributed-tracing-sampling-rate=-1", "(tracing sampling rate must be positive)"),
        ("--distributed-tracing-sampling-rate=1000001", "(tracing sampling rate must be less than 1000000)"),
        (
            "--distributed-tracing-address=a",
            "--distributed-tracing-address: expected the collector's host:port",
        ),
    ] {
        refused(&["--enable-distributed-tracing", flag], 1, text);
    }
}

#[test]
fn local_address_is_taken_from_advertised_peer_urls() {
    let settings = |urls: &str, gates: &str| {
        let flags = [format!("--initial-advertise-peer-urls={urls}"), format!("--feature-gates={gates}")];
        run(&flags.each_ref().map(String::as_str), &[]).unwrap()
    };
    let gate = "SetMemberLocalAddr=true";
    let urls = "http://127.0.0.1:1,http://[::1]:1,http://a.example:1,http://[fd00::7]:1,http://[fd00::8]:1";
    assert_eq!(settings(urls, gate).local_address, Some("fd00::7".parse().unwrap()));
    assert_eq!(settings(urls, "").local_address, None);
    let without = settings("http://a.example:1", gate);
    assert_eq!((without.local_address, &without.notices[..]), (None, &[Notice::NoLocalAddress][..]));
}

#[test]
fn log_outputs_and_rotation_are_parsed() {
    let log = |arguments: &[&str]| run(arguments, &[]).unwrap().log;
    assert_eq!(log(&["--log-outputs="]).outputs, [LogOutput::Stderr]);
    assert_eq!(
        log(&["--log-outputs=stdout,/a/b.log,stderr,stdout"]).outputs,
        [LogOutput::Stderr, LogOutput::Stdout, LogOutput::File("/a/b.log".into())]
    );
    let journal = log(&["--log-outputs=systemd/journal", "--enable-log-rotation"]);
    assert_eq!(journal.outputs, [LogOutput::Journal]);
    let both = "--log-outputs=stdout,systemd/journal";
    refused(&[both], 1, "values ([\"stdout\" \"systemd/journal\"]) are configured");
    assert_eq!(log(&["--log-level=fatal", "--log-format=console"]).level, LogLevel::Error);
    let rotation = |json: &str| {
        let json = format!("--log-rotation-config-json={json}");
        run(&["--enable-log-rotation", "--log-outputs=a.log", &json], &[])
    };
    let expected = Rotation {
        file_bytes_max: 3 << 20,
        age_days_max: 1,
        files_max: 2,
        has_local_times: true,
        is_compressed: true,
    };
    let json = "{\"maxsize\": 3, \"maxage\": 1, \"MaxBackups\": 2, \"compress\": true, \"localtime\": true}";
    assert_eq!(rotation(json).unwrap().log.rotation, Some(expected));
    assert_eq!(rotation("{}").unwrap().log.rotation.unwrap().file_bytes_max, 100 << 20);
    for (json, text) in [
        ("{", "improperly formatted log rotation config"),
        ("5", "improperly formatted log rotation config"),
        ("{\"maxsize\": \"a\"}", "invalid log rotation config: maxsize: expected a number"),
        ("{\"maxage\": -1}", "invalid log rotation config: maxage: expected a number"),
        ("{\"compress\": 1}", "invalid log rotation config: compress: expected true or false"),
        ("{\"localtime\": 1}", "invalid log rotation config: localtime: expected true or false"),
    ] {
        let refusal = rotation(json).unwrap_err().to_string();
        assert!(refusal.contains(text), "{json}: {refusal}");
    }
}

#[test]
fn incomplete_discovery_flags_are_rejected() {
    for (arguments, text) in [
        (&["--discovery-srv-name=x"][..], "--discovery-srv-name is given without --discovery-srv"),
        (&["--discovery-endpoints=a:1,", "--discovery-token=x"], "must not contain empty endpoints"),
        (&["--discovery-endpoints=a", "--discovery-token=x"], "expected a port: http://host:port"),
        (
            &["--discovery-endpoints=a:1", "--discovery-token=x", "--discovery-user=me"],
            "--discovery-user and --discovery-password: set both a user and a password",
        ),
        (
            &["--discovery-endpoints=a:1", "--discovery-token=x", "--discovery-cert=c"],
            "--discovery-cert is given without --discovery-key",
        ),
    ] {
        refused(arguments, 1, text);
    }
}

#[test]
fn discovery_flags_select_bootstrap_method() {
    let service = |more: &[&str]| {
        let flags =
            [&["--discovery-token=t", "--discovery-endpoints=b:1, http://c:1,unix:///a,b:1"], more].concat();
        match run(&flags, &[]).unwrap().first_members {
            FirstMembers::Registered(service) => *service,
            other => panic!("{other:?}"),
        }
    };
    let urls = |service: &DiscoveryService| {
        service.endpoints.iter().map(|url| url.text.clone()).collect::<Vec<_>>().join(" ")
    };
    let plain = service(&[
        "--discovery-keepalive-time=0",
        "--discovery-dial-timeout=0",
        "--discovery-request-timeout=9ms",
    ]);
    assert_eq!(urls(&plain), "http://b:1 http://c:1 unix:///a");
    assert_eq!((plain.ping_every, plain.user.clone()), (None, None));
    assert_eq!([plain.dial_max, plain.request_max].map(|time| time.as_millis()), [2_000, 9]);
    for tls in [
        "--discovery-cacert=c",
        "--discovery-insecure-transport=false",
        "--discovery-insecure-skip-tls-verify",
    ] {
        assert_eq!(urls(&service(&[tls])), "http://c:1 https://b:1 unix:///a", "{tls}");
    }
    for user in [&["--discovery-user=me:a:b"][..], &["--discovery-user=me", "--discovery-password=a:b"]] {
        let (name, password) = service(user).user.unwrap();
        assert_eq!((name.as_str(), password.expose().as_ref()), ("me", b"a:b".as_slice()));
    }
    let in_dns = run(&["--discovery-srv=a.example", "--discovery-srv-name=x"], &[]).unwrap().first_members;
    assert_eq!(in_dns, FirstMembers::InDns { domain: "a.example".to_owned(), suffix: "x".to_owned() });
    assert_eq!(run(&[], &[]).unwrap().first_members, FirstMembers::Listed);
    let shown = printed(&["--discovery-srv=a.example", "--print-config"]);
    let line = shown.lines().find(|line| line.starts_with("--initial-cluster ")).unwrap();
    assert_eq!(line.split_whitespace().nth(1), Some("\"\""), "the records say it");
}
