//! The flags that every command has, and the variables that stand for them: `ETCDCTL_WRITE_OUT` for `--write-out`.

use super::failure::Failure;
use super::flag::{Flag, Kind};
use super::words::Given;

pub(super) const FORMATS: &[&str] = &["fields", "json", "protobuf", "simple", "table"];

/// In the order of etcdctl's.
pub(super) const FLAGS: &[Flag] = &[
    Flag::text("auth-jwt-token", "", "a JSON web token to log in with, in place of a user and a password"),
    Flag::text(
        "cacert",
        "",
        "certificates of those who sign the members' (default: those that the system trusts)",
    ),
    Flag::text("cert", "", "the certificate to show to members"),
    Flag::new(Kind::Duration, "command-timeout", "5s", "how long a command waits for its answer"),
    Flag::switch("debug", "print every setting, and how a member is reached"),
    Flag::new(Kind::Duration, "dial-timeout", "2s", "how long one member is tried before the next one is"),
    Flag::text("discovery-srv", "", "a domain whose SRV records name the members").letter('d'),
    Flag::text("discovery-srv-name", "", "what those records have behind the service's name"),
    Flag::new(Kind::List, "endpoints", "127.0.0.1:2379", "members to ask, separated by commas"),
    Flag::switch("hex", "print keys, values and ids in hexadecimal"),
    Flag::new(Kind::Switch, "insecure-discovery", "true", "take members without TLS from SRV records, too"),
    Flag::switch("insecure-skip-tls-verify", "believe any certificate: for tests alone"),
    Flag::new(
        Kind::Switch,
        "insecure-transport",
        "true",
        "do without TLS where an endpoint does not say https",
    ),
    Flag::new(
        Kind::Duration,
        "keepalive-time",
        "2s",
        "how long a connection is silent before a ping (10s at least)",
    ),
    Flag::new(Kind::Duration, "keepalive-timeout", "6s", "how long a ping waits for its answer"),
    Flag::text("key", "", "the key of --cert"),
    Flag::number("max-recv-bytes", "the longest answer that is taken (0: 2 GiB)"),
    Flag::number("max-request-bytes", "the longest request that is sent (0: 2 MiB)"),
    Flag::text("password", "", "the password of --user"),
    Flag::text("user", "", "NAME or NAME:PASSWORD; without a password it is asked for"),
    Flag::text("write-out", "simple", "how answers are printed").letter('w').one_of(FORMATS),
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
                told.push(format!("{name} is no flag's variable here, and ignored"));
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
    use crate::ctl::words::parse;

    fn set(line: &str, variables: &[(&str, &str)]) -> Result<(Given, Vec<String>), Failure> {
        let words = line.split_whitespace().map(|word| word.as_bytes().to_vec()).collect();
        let mut given = parse(words, FLAGS.iter().collect()).unwrap();
        let variables: Vec<_> =
            variables.iter().map(|(name, value)| ((*name).to_owned(), value.as_bytes().to_vec())).collect();
        let told = set_by_variables(&mut given, 0, &variables)?;
        Ok((given, told))
    }

    #[test]
    fn a_variable_stands_for_a_flag_that_is_not_given() {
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
    fn no_secret_is_shown() {
        let (given, _) =
            set("--password geheim --user me:geheim", &[("ETCDCTL_AUTH_JWT_TOKEN", "geheim")]).unwrap();
        let shown = all_settings(&given, 0);
        assert!(shown.contains("ETCDCTL_COMMAND_TIMEOUT=5s\n") && !shown.contains("geheim"), "{shown}");
    }
}
