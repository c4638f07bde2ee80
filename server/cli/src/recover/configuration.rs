//! Finds the settings that a member starts with (docs/disaster-recovery.md#detcd-recover).

use crate::env_file::{Variables, assignments};
use crate::server::environment;
use crate::subcommand::option;
use clap::{Arg, ArgMatches};
use detcd_embed::lifecycle::read_config_file;
use detcd_flags::{FirstMembers, Invocation, Settings};
use std::fs;
use std::path::Path;

/// These match `server/dist/detcd.service`.
const SERVICE_FILE: &str = "/etc/default/detcd";
const SERVICE_DATA_DIR: &str = "/var/lib/detcd";

pub(super) fn flags() -> [Arg; 4] {
    [
        option("config-file", "FILE", "The member's configuration file")
            .conflicts_with_all(["env-file", "flags"]),
        option(
            "env-file",
            "FILE",
            "The member's ETCD_* variables [default: the environment, or /etc/default/detcd]",
        ),
        option("initial-cluster", "NAME=URL,...", "The members, if the configured list is out of date"),
        Arg::new("flags")
            .value_name("SERVER FLAGS")
            .num_args(1..)
            .last(true)
            .help("The member's command line"),
    ]
}

/// Returns the settings, and where they come from.
pub(super) fn load(matches: &ArgMatches) -> Result<(Settings, String), String> {
    let text = |name| matches.get_one::<String>(name).map(String::as_str);
    let mut flags = Vec::from_iter(matches.get_many::<String>("flags").unwrap_or_default().cloned());
    let own = Variables::from_iter(environment().filter(|(_, value)| !value.is_empty()));
    let (source, variables) = match (text("config-file"), text("env-file")) {
        (Some(""), _) => return Err("--config-file is empty".to_owned()),
        (Some(file), _) => {
            flags.push(format!("--config-file={file}"));
            (file, Variables::new())
        }
        (_, Some(file)) => (file, read_variables(file)?),
        _ if !flags.is_empty() => ("the command line", own),
        _ if own.contains_key("ETCD_CONFIG_FILE") || own.contains_key("ETCD_DATA_DIR") => {
            ("the environment", own)
        }
        _ if Path::new(SERVICE_FILE).exists() => (SERVICE_FILE, read_variables(SERVICE_FILE)?),
        _ => return Err(
            "the member's configuration was not found; pass --config-file, --env-file, or its flags after --"
                .to_owned(),
        ),
    };
    let mut settings = parse(flags, variables).map_err(|problem| format!("{source}: {problem}"))?;
    if let Some(members) = text("initial-cluster") {
        settings.server.initial_cluster =
            parse(vec![format!("--initial-cluster={members}")], Variables::new())?.server.initial_cluster;
        settings.first_members = FirstMembers::Listed;
    } else if matches!(settings.first_members, FirstMembers::Registered(_)) {
        return Err(
            "a discovery token is valid only for the first start; list the members with --initial-cluster"
                .to_owned(),
        );
    }
    Ok((settings, source.to_owned()))
}

fn parse(flags: Vec<String>, variables: Variables) -> Result<Settings, String> {
    match detcd_flags::parse(flags, variables, read_config_file).map_err(|refusal| refusal.to_string())? {
        Invocation::Run(settings) | Invocation::Check(settings) => Ok(*settings),
        Invocation::Print(_) => Err("these flags start no member".to_owned()),
    }
}

fn read_variables(path: &str) -> Result<Variables, String> {
    let bytes = read_config_file(path).map_err(|error| format!("cannot read {path}: {error}"))?;
    let mut variables =
        assignments(&String::from_utf8_lossy(&bytes)).map_err(|problem| format!("{path}: {problem}"))?;
    if path == SERVICE_FILE {
        let machine_id = fs::read_to_string("/etc/machine-id").unwrap_or_default();
        for (name, default) in [("ETCD_DATA_DIR", SERVICE_DATA_DIR), ("ETCD_NAME", machine_id.trim())] {
            variables.entry(name.to_owned()).or_insert_with(|| default.to_owned());
        }
    }
    if !variables.keys().any(|name| name.starts_with("ETCD_")) {
        return Err(format!("{path} sets no ETCD_* variable"));
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_match_systemd_unit() {
        let unit = include_str!("../../../dist/detcd.service");
        assert!(unit.contains(&format!("=ETCD_DATA_DIR={SERVICE_DATA_DIR}\nEnvironment=ETCD_NAME=%m\n")));
        assert!(unit.contains(&format!("\nEnvironmentFile=-{SERVICE_FILE}\nExecStart=")));
    }
}
