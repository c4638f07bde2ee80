//! Reads the configuration of an etcd of any version, for a cutover. Values are not interpreted.

use super::command_line::{self, after_dashes};
use super::table::{self, Kind};
use super::yaml::{self, Value};
use super::{aliases, gather};
use std::collections::BTreeMap;
use std::io;

pub use super::values::variable;

#[derive(Debug, Default)]
pub struct Configuration {
    /// By their current names. Those that have no effect in detcd are left out.
    pub flags: BTreeMap<String, String>,
    /// Flags and variables that detcd does not know, such as those that etcd has removed.
    pub unknown: Vec<String>,
}

/// The arguments are as for [`super::parse`].
pub fn read(
    arguments: impl IntoIterator<Item = String>,
    environment: impl IntoIterator<Item = (String, String)>,
    read_file: impl FnOnce(&str) -> io::Result<Vec<u8>>,
) -> Result<Configuration, String> {
    let (mut arguments, mut known, mut unknown) = (arguments.into_iter().peekable(), Vec::new(), Vec::new());
    let is_unknown = |name: &str| matches!(aliases::meant(name), None | Some(aliases::Meant::Removed(_)));
    while let Some(argument) = arguments.next() {
        let name = after_dashes(&argument).map(|flag| flag.split_once('=').map_or(flag, |(name, _)| name));
        match name.filter(|name| name.starts_with(char::is_alphabetic) && is_unknown(name)) {
            None => known.push(argument),
            Some(name) => {
                unknown.push(format!("--{name}"));
                arguments.next_if(|value| !argument.contains('=') && !value.starts_with('-'));
            }
        }
    }
    let line = command_line::read(known);
    let mut problems = line.problems;
    let (values, notices) = gather(line.values, environment, read_file, &mut problems);
    if let Some(problem) = problems.into_iter().next() {
        return Err(problem.text);
    }
    unknown.extend(notices.into_iter().filter_map(|notice| match notice {
        super::Notice::UnknownVariable(name)
        | super::Notice::PassedOver(super::PassedOver::Unknown { key: name, .. }) => Some(name),
        _ => None,
    }));
    unknown.extend(values.removed.into_iter().map(|(name, _)| name));
    let works = |name: &str| table::find(name).is_some_and(|flag| flag.kind == Kind::Works);
    let flags = values
        .flags
        .into_iter()
        .filter(|(name, _)| works(name))
        .map(|(name, given)| (name.to_owned(), given.text));
    let gates = values.gates.into_values().map(|given| (given.name, given.text));
    Ok(Configuration { flags: flags.chain(gates).filter(|(_, text)| !text.is_empty()).collect(), unknown })
}

/// The container of a static pod that runs etcd.
#[derive(Debug, PartialEq, Eq)]
pub struct Pod {
    /// Without the node's name, which the kubelet appends.
    pub name: String,
    /// Without the program.
    pub arguments: Vec<String>,
    pub environment: Vec<(String, String)>,
}

/// Reads a manifest such as kubeadm's.
pub fn pod(manifest: &[u8]) -> Result<Pod, String> {
    let document = yaml::decode(manifest).and_then(|text| yaml::read(&text));
    let root = Value::Block(document.map_err(|error| format!("line {}: {}", error.line, error.why))?.entries);
    let runs_etcd = |container: &&Value| match words(container, "command").next() {
        Some(program) => program.rsplit('/').next() == Some("etcd"),
        None => text(field(container, "name")).as_deref() == Some("etcd"),
    };
    let containers = items(field(&root, "spec").and_then(|spec| field(spec, "containers")));
    let container =
        containers.iter().find(runs_etcd).ok_or("no container of a pod has `etcd` as its command")?;
    let assignment = |entry| Some((text(field(entry, "name"))?, text(field(entry, "value"))?));
    Ok(Pod {
        name: text(field(&root, "metadata").and_then(|metadata| field(metadata, "name")))
            .ok_or("the pod has no name")?,
        arguments: words(container, "command").skip(1).chain(words(container, "args")).collect(),
        environment: items(field(container, "env")).iter().filter_map(assignment).collect(),
    })
}

fn field<'a>(block: &'a Value, key: &str) -> Option<&'a Value> {
    let Value::Block(entries) = block else { return None };
    entries.iter().find(|entry| entry.key == key).map(|entry| &entry.value)
}

fn items(list: Option<&Value>) -> &[Value] {
    if let Some(Value::List(items)) = list { items } else { &[] }
}

fn text(scalar: Option<&Value>) -> Option<String> {
    if let Some(Value::Scalar(scalar)) = scalar { Some(scalar.text.clone()) } else { None }
}

fn words(container: &Value, key: &str) -> std::vec::IntoIter<String> {
    Vec::from_iter(items(field(container, key)).iter().filter_map(|word| text(Some(word)))).into_iter()
}
