//! Derives a shadow member's settings, and the script for the cutover, from etcd's configuration and member list.

use super::etcd::{Etcd, Manager, absolute};
use detcd_flags::etcd::variable;
use detcd_member::pb;
use detcd_member::url::{Place, Url};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

pub(super) const HEADER: &str = "# Written by `detcd shadow`";
const KEPT_BELOW: &str =
    "# Add your own settings below. They override those above, which `detcd shadow` rewrites.\n";
const SCRIPT: &str = include_str!("cutover.sh");

/// Flags that begin like this describe etcd's own files, identity or first start.
const NOT_COPIED: [&str; 12] = [
    "advertise-",
    "config-file",
    "data-dir",
    "discovery",
    "enable-log-rotation",
    "force-new-cluster",
    "initial-",
    "listen-",
    "log-outputs",
    "logger",
    "root-password",
    "wal-dir",
];

pub(super) type Settings = BTreeMap<String, String>;

/// etcd's cluster, as its member on this host sees it.
pub(super) struct Layout<'a> {
    etcd: &'a Etcd,
    cluster_id: u64,
    /// By name.
    members: Vec<pb::Member>,
    me: pb::Member,
    port_offset: u16,
}

impl<'a> Layout<'a> {
    pub(super) fn new(
        etcd: &'a Etcd,
        list: pb::MemberListResponse,
        port_offset: u16,
    ) -> Result<Layout<'a>, String> {
        let (header, mut members) = (list.header.unwrap_or_default(), list.members);
        members.sort_by(|one, other| one.name.cmp(&other.name));
        if let Some(member) =
            members.iter().find(|member| member.is_learner || member.client_ur_ls.is_empty())
        {
            return Err(format!(
                "member {:x} of etcd is a learner or has never started; promote or remove it",
                member.id
            ));
        }
        if let Some(pair) = members.windows(2).find(|pair| pair[0].name == pair[1].name) {
            return Err(format!(
                "two members of etcd are named {:?}; restart one with another --name",
                pair[0].name
            ));
        }
        let me = members
            .iter()
            .find(|member| member.id == header.member_id)
            .ok_or("this etcd has been removed")?
            .clone();
        let advertised = BTreeSet::from_iter(etcd.urls("advertise-client-urls")?);
        if advertised != BTreeSet::from_iter(parse(&me.client_ur_ls)?)
            || etcd.flag("name").is_some_and(|name| name != me.name)
        {
            return Err(format!(
                "the configuration is not that of the running etcd, which is {} at {}; name the file that it uses",
                me.name,
                me.client_ur_ls.join(",")
            ));
        }
        Ok(Layout { etcd, cluster_id: header.cluster_id, members, me, port_offset })
    }

    /// The one member that is restored from a snapshot. The others fetch its state.
    pub(super) fn first_name(&self) -> &str {
        &self.members[0].name
    }

    pub(super) fn is_first(&self) -> bool {
        self.members[0].id == self.me.id
    }

    /// One client URL of each member: etcd's at step 0, the shadow's at 1, and a following etcd's at 2.
    pub(super) fn endpoints(&self, step: u16) -> Result<String, String> {
        let urls = parse(&Vec::from_iter(self.members.iter().map(|member| member.client_ur_ls[0].clone())))?;
        self.moved(&urls, step)
    }

    fn moved(&self, urls: &[Url], step: u16) -> Result<String, String> {
        let moved = |url: &Url| {
            Ok(format!("{}:{}", url.text.rsplit_once(':').unwrap_or_default().0, self.port(url, step)?))
        };
        Ok(urls.iter().map(moved).collect::<Result<Vec<_>, String>>()?.join(","))
    }

    fn port(&self, url: &Url, step: u16) -> Result<u16, String> {
        let Place::Tcp { port, .. } = url.place else {
            return Err(format!(
                "etcd uses {url}, but only TCP addresses can be taken over; restart it without that one"
            ));
        };
        let moved = self.port_offset.checked_mul(step).and_then(|offset| port.checked_add(offset));
        moved.ok_or_else(|| format!("there is no port above that of {url}; lower --port-offset"))
    }

    /// By the names of the server's flags.
    pub(super) fn settings(&self, data_dir: &Path) -> Result<Settings, String> {
        let mut settings = self.etcd.configuration.flags.clone();
        settings.retain(|name, _| !NOT_COPIED.iter().any(|prefix| name.starts_with(prefix)));
        for (_, path) in settings.iter_mut().filter(|(name, _)| name.ends_with("-file")) {
            *path = absolute(path)?.display().to_string();
        }
        let urls = |flag| self.etcd.urls(flag);
        let (mut clients, mut metrics) = (urls("listen-client-urls")?, urls("listen-metrics-urls")?);
        let private = [self.moved(&clients, 1)?, self.moved(&metrics, 1)?];
        // Without the gateway, these ports give no access to keys.
        let has_gateway =
            self.etcd.flag("enable-grpc-gateway").and_then(detcd_flags::go_syntax::boolean) != Some(false);
        if has_gateway { &mut clients } else { &mut metrics }.extend(urls("listen-client-http-urls")?);
        let mut initial_cluster = Vec::new();
        for member in &self.members {
            let peer_urls = self.moved(&parse(&member.peer_ur_ls)?, 1)?;
            initial_cluster.extend(peer_urls.split(',').map(|url| format!("{}={url}", member.name)));
        }
        let [private_clients, private_metrics] = private;
        let derived = [
            ("name", self.me.name.clone()),
            ("data-dir", data_dir.display().to_string()),
            ("listen-peer-urls", self.moved(&urls("listen-peer-urls")?, 1)?),
            ("initial-advertise-peer-urls", self.moved(&parse(&self.me.peer_ur_ls)?, 1)?),
            ("initial-cluster", initial_cluster.join(",")),
            ("initial-cluster-token", format!("shadow-of-{:x}", self.cluster_id)),
            // A member that has lost its disk must never found an empty cluster at the production addresses.
            ("initial-cluster-state", "existing".to_owned()),
            ("listen-client-urls", private_clients),
            ("listen-metrics-urls", private_metrics),
            ("advertise-client-urls", self.me.client_ur_ls.join(",")),
            ("take-over-client-urls", self.moved(&clients, 0)?),
            ("take-over-metrics-urls", self.moved(&metrics, 0)?),
        ];
        settings.extend(
            derived
                .into_iter()
                .filter(|(_, value)| !value.is_empty())
                .map(|(name, value)| (name.to_owned(), value)),
        );
        Ok(settings)
    }

    /// `paths` are those of the program, the script and the data directory. `credentials` are `ETCDCTL_*` variables.
    pub(super) fn script(&self, paths: [&Path; 3], credentials: &Settings) -> Result<String, String> {
        let [detcd, script, data_dir] = paths.map(|path| path.display().to_string());
        let [public, shadow, follower] = [self.endpoints(0)?, self.endpoints(1)?, self.endpoints(2)?];
        let mut hosts = Vec::new();
        for member in self.members.iter().filter(|member| member.id != self.me.id) {
            hosts.extend(parse(&member.peer_ur_ls)?.first().and_then(Url::host).map(str::to_owned));
        }
        // The script recognizes a following etcd by the last port.
        let mut ports = Vec::new();
        for flag in ["listen-metrics-urls", "listen-client-http-urls", "listen-client-urls"] {
            for url in self.etcd.urls(flag)? {
                ports.push(format!("{}:{}", self.port(&url, 0)?, self.port(&url, 2)?));
            }
        }
        let config = self.etcd.file.as_ref();
        let all_endpoints = format!("{public},{shadow},{follower}");
        let mut values = vec![
            ("DETCD", detcd),
            ("SELF", script),
            ("DATA_DIR", data_dir),
            ("OTHER_HOSTS", hosts.join(" ")),
            ("PUBLIC", public),
            ("SHADOW", shadow),
            ("FOLLOWER", follower),
            ("CONFIG", config.map(|path| path.display().to_string()).unwrap_or_default()),
            ("PORTS", ports.join(" ")),
        ];
        match &self.etcd.manager {
            Manager::Unit(unit) => values.push(("UNIT", unit.clone())),
            // kubeadm names a member after its node.
            Manager::StaticPod { manifest, name } => {
                values.extend([
                    ("MANIFEST", manifest.display().to_string()),
                    ("POD", format!("{name}-{}", self.me.name)),
                ]);
            }
        }
        let quoted = |value: &str| format!("'{}'", value.replace('\'', "'\\''"));
        let mut lines = vec![format!("{HEADER}.")];
        lines.extend(values.iter().map(|(name, value)| format!("{name}={}", quoted(value))));
        lines.push(format!("export ETCDCTL_ENDPOINTS={}", quoted(&all_endpoints)));
        lines.extend(credentials.iter().map(|(name, value)| format!("export {name}={}", quoted(value))));
        Ok(SCRIPT.replacen("# SETTINGS", &lines.join("\n"), 1))
    }
}

/// The text of `/etc/default/detcd`, with what the operator has added to the `old` one.
pub(super) fn env_file(settings: &Settings, old: &str) -> Result<String, String> {
    let line = |(name, value): (&String, &String)| match value.contains(['\'', '\n']) {
        true => {
            Err(format!("etcd's --{name} has a quote or a line break, which an environment file cannot hold"))
        }
        false => Ok(format!("{}='{value}'\n", variable(name))),
    };
    let lines = settings.iter().map(line).collect::<Result<String, _>>()?;
    let added = old.split_once(KEPT_BELOW).map_or("", |(_, added)| added);
    Ok(format!("{HEADER} from etcd's configuration.\n{lines}{KEPT_BELOW}{added}"))
}

fn parse(texts: &[String]) -> Result<Vec<Url>, String> {
    texts
        .iter()
        .map(|text| {
            Url::parse(text).map_err(|expected| format!("etcd lists {text:?}, but expected {expected}"))
        })
        .collect()
}
