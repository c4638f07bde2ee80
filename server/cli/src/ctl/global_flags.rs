//! Global flags and their environment variables, such as `ETCDCTL_WRITE_OUT` for `--write-out`.

use super::args::Given;
use super::failure::Failure;
use super::flag::{Flag, Kind};

pub(super) const FORMATS: &[&str] = &["fields", "json", "protobuf", "simple", "table"];

/// In the order of etcdctl's.
pub(super) const FLAGS: &[Flag] = &[
    Flag::text("auth-jwt-token", "", "Authenticate with this JWT instead of a user name and password"),
    Flag::text("cacert", "", "CA file for verifying server certificates [default: the system trust store]"),
    Flag::text("cert", "", "Client certificate file for mTLS"),
    Flag::new(Kind::Duration, "command-timeout", "5s", "Maximum time to wait for a response"),
    Flag::switch("debug", "Print the effective settings, except secrets"),
    Flag::new(Kind::Duration, "dial-timeout", "2s", "Time to connect to an endpoint, including DNS and TLS"),
    Flag::text("discovery-srv", "", "Discover endpoints from the DNS SRV records of this domain").letter('d'),
    Flag::text("discovery-srv-name", "", "Suffix of the SRV service name"),
    Flag::new(
        Kind::List,
        "endpoints",
        "127.0.0.1:2379",
        "Comma-separated client URLs or host:port addresses",
    ),
    Flag::switch("hex", "Print keys, values and IDs in hexadecimal"),
    Flag::new(Kind::Switch, "insecure-discovery", "true", "Also use discovered endpoints that lack TLS"),
    Flag::switch(
        "insecure-skip-tls-verify",
        "Do not verify server certificates (insecure; for testing only)",
    ),
    Flag::new(
        Kind::Switch,
        "insecure-transport",
        "true",
        "Connect without TLS unless the endpoint uses https",
    ),
    Flag::new(
        Kind::Duration,
        "keepalive-time",
        "2s",
        "Idle time before a keepalive ping (raised to at least 10s)",
    ),
    Flag::new(
        Kind::Duration,
        "keepalive-timeout",
        "6s",
        "Time to wait for a keepalive ping to be acknowledged",
    ),
    Flag::text("key", "", "Private key file for --cert"),
    Flag::number("max-recv-bytes", "Maximum response size in bytes (0: 2 GiB)"),
    Flag::number("max-request-bytes", "Maximum request size in bytes (0: 2 MiB)"),
    Flag::text("password", "", "Password for --user"),
    Flag::text("user", "", "Authenticate as NAME or NAME:PASSWORD; prompts if no password is given"),
    Flag::text("write-out", "simple", "Output format").letter('w').one_of(FORMATS),
];

/// Of `watch`, and that of a choice that is none any more.
const OTHERS: [&str; 3] = ["ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END", "ETCDCTL_API"];

fn variable(flag: &Flag) -> String {
    format!("ETCDCTL_{}", flag.name.to_uppercase().replace('-', "_"))
}

/// Sets flags by their variables. A flag that is given too is refused, as nobody could know which is meant. What is to be told
/// of the others comes back, a line each.
pub(super) fn set_by_variables(
    given: &mut Given,
    own_flags: usize,
    variables: &[(String, Vec<u8>)],
) -> Result<Vec<String>, Failure> {
    let flags = given.flags[own_flags..].to_vec();
    let mut told = Vec::new();
    for (name, value) in variables.iter().filter(|(name, _)| name.starts_with("ETCDCTL_")) {
        let Some(flag) = flags.iter().copied().find(|flag| variable(flag) == *name) else {
            if !OTHERS.contains(&name.as_str()) {
                told.push(format!("{name} is ignored: it does not correspond to a global flag"));
            } else if name == "ETCDCTL_API" && value == b"2" {
                told.push(
                    "ETCDCTL_API=2 is ignored: this command uses the v3 API, whose keys are separate"
                        .to_owned(),
                );
            }
            continue;
        };
        if given.has(flag.name) {
            return Err(Failure::error(format!(
                "conflicting environment variable {name:?} is shadowed by corresponding command-line flag (either unset \
                 environment variable or disable flag)"
            )));
        }
        if !value.is_empty()
            && let Err(why) = given.set(flag, value.clone())
        {
            told.push(format!("{name} is ignored: {why}"));
        }
    }
    Ok(told)
}

/// Every setting with its variable, for `--debug`.
pub(super) fn all_settings(given: &Given, own_flags: usize) -> String {
    let shown = |flag: &&'static Flag| {
        let is_secret = ["password", "auth-jwt-token", "user"].contains(&flag.name) && given.has(flag.name);
        let value = if is_secret { "********".to_owned() } else { given.text(flag.name) };
        format!("{}={value}\n", variable(flag))
    };
    given.flags[own_flags..].iter().map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ctl::args::parse;

    fn set(line: &str, variables: &[(&str, &str)]) -> Result<(Given, Vec<String>), Failure> {
        let words = line.split_whitespace().map(|word| word.as_bytes().to_vec()).collect();
        let mut given = parse(words, FLAGS.iter().collect()).unwrap();
        let variables: Vec<_> =
            variables.iter().map(|(name, value)| ((*name).to_owned(), value.as_bytes().to_vec())).collect();
        let told = set_by_variables(&mut given, 0, &variables)?;
        Ok((given, told))
    }

    #[test]
    fn environment_variable_sets_absent_flag() {
        let variables =
            [("ETCDCTL_WRITE_OUT", "json"), ("ETCDCTL_HEX", "maybe"), ("ETCDCTL_API", "3"), ("HOME", "/")];
        let (given, told) = set("--debug", &variables).unwrap();
        assert_eq!((given.text("write-out"), given.is_on("hex"), told.len()), ("json".to_owned(), false, 1));
        assert!(told[0].starts_with("ETCDCTL_HEX is ignored: invalid argument \"maybe\""), "{told:?}");
        let refused = set("-w fields", &variables).unwrap_err();
        assert!(
            refused.text.contains("conflicting environment variable \"ETCDCTL_WRITE_OUT\""),
            "{refused:?}"
        );
    }

    #[test]
    fn printed_settings_omit_secrets() {
        let (given, _) =
            set("--password geheim --user me:geheim", &[("ETCDCTL_AUTH_JWT_TOKEN", "geheim")]).unwrap();
        let shown = all_settings(&given, 0);
        assert!(shown.contains("ETCDCTL_COMMAND_TIMEOUT=5s\n") && !shown.contains("geheim"), "{shown}");
    }
}
