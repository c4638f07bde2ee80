//! Finds the configuration of the etcd on this host, and what runs it.

use crate::env_file;
use crate::subcommand::option;
use clap::{Arg, ArgMatches};
use detcd_embed::lifecycle::read_config_file;
use detcd_embed::running_etcd;
use detcd_flags::etcd::{self, Configuration};
use detcd_member::url::Url;
use std::path::{Path, PathBuf};

const KUBEADM_MANIFEST: &str = "/etc/kubernetes/manifests/etcd.yaml";
/// Those of Debian, Red Hat and Kubespray.
const ENV_FILES: [&str; 3] = ["/etc/default/etcd", "/etc/etcd/etcd.conf", "/etc/etcd.env"];

#[derive(Clone, Debug)]
pub(super) enum Manager {
    Unit(String),
    StaticPod { manifest: PathBuf, name: String },
}

#[derive(Debug)]
pub(super) struct Etcd {
    pub(super) configuration: Configuration,
    /// The file that sets the client addresses, if one does.
    pub(super) file: Option<PathBuf>,
    pub(super) manager: Manager,
}

pub(super) fn flags() -> [Arg; 5] {
    [
        option("env-file", "FILE", "etcd's ETCD_* variables").conflicts_with_all(["config-file", "manifest"]),
        option("config-file", "FILE", "etcd's YAML configuration file")
            .conflicts_with_all(["manifest", "flags"]),
        option("manifest", "FILE", "The manifest of etcd's static pod").conflicts_with_all(["unit", "flags"]),
        option("unit", "NAME", "The systemd unit that runs etcd [default: etcd.service]"),
        Arg::new("flags").value_name("ETCD FLAGS").num_args(1..).last(true).help("etcd's command line"),
    ]
}

impl Etcd {
    pub(super) fn load(matches: &ArgMatches) -> Result<Etcd, String> {
        let text = |name| matches.get_one::<String>(name).map(String::as_str);
        let mut arguments = Vec::from_iter(matches.get_many::<String>("flags").unwrap_or_default().cloned());
        arguments.extend(text("config-file").map(|path| format!("--config-file={path}")));
        let (mut manifest, mut env_file) = (text("manifest"), text("env-file"));
        if arguments.is_empty() && manifest.or(env_file).is_none() {
            let exists = |path: &&str| Path::new(path).exists();
            manifest = Some(KUBEADM_MANIFEST).filter(|path| exists(path) && text("unit").is_none());
            env_file = ENV_FILES.into_iter().find(exists).filter(|_| manifest.is_none());
            manifest.or(env_file).ok_or(
                "etcd's configuration was not found; pass --env-file, --config-file, --manifest, or its flags after --",
            )?;
        }
        let at = |problem: String| format!("{}: {problem}", manifest.or(env_file).unwrap_or("etcd's flags"));
        let bytes = manifest
            .or(env_file)
            .map_or(Ok(Vec::new()), read_config_file)
            .map_err(|error| at(error.to_string()))?;
        let mut file = manifest.or(env_file).map(absolute).transpose()?;
        let (variables, manager) = match file.clone().filter(|_| manifest.is_some()) {
            Some(manifest) => {
                let pod = etcd::pod(&bytes).map_err(at)?;
                arguments = pod.arguments;
                (pod.environment, Manager::StaticPod { manifest, name: pod.name })
            }
            None => {
                let variables = env_file::assignments(&String::from_utf8_lossy(&bytes)).map_err(at)?;
                (Vec::from_iter(variables), Manager::Unit(text("unit").unwrap_or("etcd.service").to_owned()))
            }
        };
        let configuration = etcd::read(arguments, variables, read_config_file).map_err(at)?;
        if let Some(path) = configuration.flags.get("config-file") {
            file = manifest.is_none().then(|| absolute(path)).transpose()?;
        }
        file = file.filter(|_| configuration.flags.contains_key("listen-client-urls"));
        Ok(Etcd { configuration, file, manager })
    }

    /// Adds what only the running process has, such as the flags and variables in its unit.
    pub(super) fn complete_from_process(&mut self) -> Result<(), String> {
        for (name, value) in running_etcd::configuration(&self.urls("listen-client-urls")?)?.flags {
            let is_address =
                ["listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"].contains(&&*name);
            // The way back edits these in the file.
            if is_address && self.flag(&name).is_none() && self.file.take().is_some() {
                eprintln!(
                    "warning: etcd's --{name} is not in its file, so `cutover follow` cannot move it; put it there and run this again"
                );
            }
            self.configuration.flags.entry(name).or_insert(value);
        }
        Ok(())
    }

    pub(super) fn flag(&self, name: &str) -> Option<&str> {
        self.configuration.flags.get(name).map(String::as_str)
    }

    /// A flag's URLs, or etcd's default for it.
    pub(super) fn urls(&self, flag: &str) -> Result<Vec<Url>, String> {
        let default = match flag {
            "listen-client-urls" | "advertise-client-urls" => "http://localhost:2379",
            "listen-peer-urls" => "http://localhost:2380",
            _ => "",
        };
        let texts =
            self.flag(flag).unwrap_or(default).split(',').map(str::trim).filter(|text| !text.is_empty());
        texts
            .map(|text| Url::parse(text).map_err(|expected| format!("etcd's --{flag}: expected {expected}")))
            .collect()
    }
}

pub(super) fn absolute(path: &str) -> Result<PathBuf, String> {
    std::path::absolute(path).map_err(|error| format!("{path}: {error}"))
}
