//! Which module may know which: the arrows between the modules of the engine and of the server, all of them, lowest
//! modules first, so that none points upwards; and no circle between files anywhere.
//!
//! A new arrow is a decision: it is added here, or the code is put where the arrow is not needed. One that nobody uses
//! any more is taken out.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// A module, and those that it may know.
type Layer = (&'static str, &'static str);

const ENGINE: &[Layer] = &[
    ("simulation", ""),
    ("time", ""),
    ("random", ""),
    ("ids", ""),
    ("codec", ""),
    ("key_range", ""),
    ("release", "simulation codec"),
    ("membership", "ids release"),
    ("replacement", "ids membership"),
    ("config", "ids release membership"),
    ("cow_tree", ""),
    ("mvcc", "ids key_range cow_tree"),
    ("request", "ids key_range release membership mvcc"),
    ("lease", "time ids cow_tree request"),
    ("auth", "codec key_range request"),
    ("gate", "ids request"),
    ("command", "ids codec key_range release membership request auth gate"),
    ("cutover", "ids gate"),
    ("dedup_window", "ids codec"),
    ("txn", "ids key_range mvcc request lease command"),
    ("raft", "time random ids codec config"),
    ("history", "ids codec release membership command raft"),
    (
        "state",
        "ids codec key_range release membership replacement mvcc request lease auth command gate dedup_window txn history",
    ),
    ("peer_message", "time ids request command raft history"),
    (
        "snapshot",
        "ids codec release membership mvcc request lease auth command gate dedup_window state raft history peer_message",
    ),
    ("storage", "time ids codec mvcc request lease command state raft snapshot"),
    ("bbolt", "codec command"),
    ("etcd_file", "ids release membership mvcc request lease auth state snapshot storage bbolt"),
    ("wal", "ids codec raft history"),
    ("legacy", "ids codec release auth command txn state raft snapshot wal"),
    ("frame", "ids codec request auth raft peer_message"),
    ("watch", "time ids key_range mvcc"),
    ("input", "ids request peer_message snapshot watch"),
    ("effects", "time ids release membership mvcc request txn state raft peer_message snapshot watch"),
    (
        "cluster",
        "time ids key_range membership replacement config mvcc request command state raft history peer_message snapshot effects",
    ),
    ("interface", "ids txn state raft cluster storage input effects"),
    (
        "engine",
        "simulation time random ids codec key_range release membership replacement config mvcc request lease auth command gate dedup_window txn state raft history cluster peer_message snapshot storage wal watch input effects interface",
    ),
    ("survivor", "ids codec key_range release membership replacement state engine"),
    (
        "memory_member",
        "time ids membership config mvcc request txn state raft peer_message snapshot storage wal frame input effects interface engine survivor",
    ),
    (
        "released",
        "time config mvcc request command peer_message snapshot watch input effects interface engine",
    ),
];

/// A folder whose modules have their own layers, because they observe different ones.
const GROUP: &str = "observation";

const SERVER: &[Layer] = &[
    ("clock", ""),
    ("url", ""),
    ("config", "url"),
    ("line_limit", ""),
    ("pb", ""),
    ("metrics", "clock"),
    ("cost", ""),
    ("timeline", ""),
    ("readers", "clock cost"),
    ("key_scan", "pb readers"),
    ("activity", "pb key_scan"),
    ("compaction_hashes", "readers"),
    ("disk", "clock metrics"),
    ("failure", "disk"),
    ("admission", "clock"),
    ("memory", "admission"),
    ("storage", "clock metrics readers disk memory"),
    ("query", "storage"),
    ("diagnostics", "clock line_limit pb timeline activity storage"),
    ("peer", "clock url config line_limit metrics readers disk failure storage query"),
    ("background", "clock metrics readers disk failure storage query peer"),
    ("encoded_events", ""),
    ("audit", ""),
    ("callers", "clock readers audit"),
    ("wire", "url pb encoded_events"),
    ("reads", "clock pb metrics cost readers disk memory storage encoded_events wire"),
    ("replies", "reads"),
    ("published", ""),
    ("wake_relay", ""),
    ("take_over", ""),
    (
        "handle",
        "clock metrics readers compaction_hashes memory storage query diagnostics peer replies published take_over encoded_events audit admission callers reads",
    ),
    ("timekeeper", "clock timeline disk storage callers handle"),
    ("doctor", "clock pb storage diagnostics callers handle"),
    ("repair", "clock line_limit pb readers disk failure storage diagnostics peer callers handle doctor"),
    ("log_in", "readers callers handle"),
    ("root_password", "callers handle log_in"),
    ("recipes", "wire handle"),
    (
        "grpc",
        "clock pb metrics timeline readers key_scan activity disk storage replies take_over encoded_events callers wire reads peer handle doctor log_in recipes",
    ),
    ("logging", "clock line_limit metrics disk peer"),
    (
        "main_loop",
        "clock metrics readers compaction_hashes failure memory storage query peer background replies published wake_relay encoded_events callers reads handle logging",
    ),
    (
        "member",
        "clock url config metrics readers compaction_hashes disk failure storage diagnostics peer background replies published admission callers handle repair logging main_loop",
    ),
    ("released", "pb disk storage encoded_events wire reads grpc member"),
];

/// A file of a crate: the path of its module there, and its code.
struct File {
    module: Vec<String>,
    code: String,
}

/// The files below `src`, tests apart.
fn files(src: &str) -> Vec<File> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("server/ is in the repository");
    let texts = super::texts(&root.join(src), &["rs"])
        .into_iter()
        .map(|(path, text)| File { module: module(&path), code: code(&text) });
    let files: Vec<File> =
        texts.filter(|file| !file.module.iter().any(|name| name.ends_with("tests"))).collect();
    assert!(files.len() > 3, "{src} has only {} files", files.len());
    files
}

fn module(path: &Path) -> Vec<String> {
    let mut names: Vec<String> =
        path.with_extension("").iter().map(|name| name.to_string_lossy().into_owned()).collect();
    if matches!(names.last().map(String::as_str), Some("mod" | "lib" | "main")) {
        names.pop();
    }
    names.retain(|name| name != GROUP);
    names
}

/// Without comments and without the tests at its end. A re-export from `released` keeps an old path and is not a dependency.
fn code(text: &str) -> String {
    let end = text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len());
    let lines = text[..end].lines().filter(|line| !line.starts_with("pub use crate::released::"));
    lines.map(|line| line.split("//").next().expect("a first part")).collect::<Vec<_>>().join("\n")
}

/// `a::{b, c::{d}}` as `a::b`, `a::c::d`.
fn expanded(path: &str) -> Vec<String> {
    let Some((before, rest)) = path.split_once('{') else { return vec![path.trim().to_owned()] };
    let inside = &rest[..rest.rfind('}').expect("what is opened is closed")];
    let (mut depth, mut from, mut parts) = (0, 0, Vec::new());
    for (at, c) in inside.char_indices() {
        match c {
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(&inside[from..at]);
                from = at + 1;
            }
            _ => {}
        }
    }
    parts.push(&inside[from..]);
    let parts = parts.into_iter().filter(|part| !part.trim().is_empty());
    parts.flat_map(expanded).map(|part| format!("{}{part}", before.trim())).collect()
}

/// Whether the word that follows may be `use`: texts have that word, too.
fn begins_a_statement(before: &str) -> bool {
    let line = before.rsplit('\n').next().expect("a last line").trim_start();
    line.is_empty() || line.starts_with("pub")
}

/// Every path of this crate's that a file names, from the crate's root.
fn named(file: &File) -> BTreeSet<Vec<String>> {
    let is_of_a_path = |c: char| c.is_alphanumeric() || "_:".contains(c);
    let used = file.code.match_indices("use ").filter(|(at, _)| begins_a_statement(&file.code[..*at]));
    let used = used.filter_map(|(at, word)| Some(file.code[at + word.len()..].split_once(';')?.0));
    let inline = file.code.split(|c| !is_of_a_path(c)).filter(|path| !path.ends_with("::"));
    let paths = used.filter(|path| !path.contains('(')).flat_map(expanded).chain(inline.map(str::to_owned));
    paths.filter_map(|path| from_root(&file.module, &path)).collect()
}

fn from_root(module: &[String], path: &str) -> Option<Vec<String>> {
    let mut names = path.split("::").map(|name| name.split_whitespace().next().unwrap_or("").to_owned());
    let mut found = match names.next()?.as_str() {
        "crate" => Vec::new(),
        "self" => module.to_vec(),
        "super" => module[..module.len().checked_sub(1)?].to_vec(),
        _ => return None,
    };
    for name in names {
        if name == "super" {
            found.pop();
        } else if name != GROUP {
            found.push(name);
        }
    }
    Some(found)
}

/// For each module at the top of a crate, those others that it knows.
fn arrows(src: &str) -> BTreeMap<String, BTreeSet<String>> {
    let files = files(src);
    let tops: BTreeSet<&String> = files.iter().filter_map(|file| file.module.first()).collect();
    let mut arrows: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for file in files.iter().filter(|file| !file.module.is_empty()) {
        let top = &file.module[0];
        let known = named(file).into_iter().filter_map(|path| path.into_iter().next());
        let known = known.filter(|name| tops.contains(name) && name != top);
        arrows.entry(top.clone()).or_default().extend(known);
    }
    arrows
}

fn check(src: &str, layers: &[Layer]) {
    let mut found = arrows(src);
    let mut below = BTreeSet::new();
    for (module, may_know) in layers {
        let may_know: BTreeSet<String> = may_know.split_whitespace().map(str::to_owned).collect();
        for name in &may_know {
            assert!(below.contains(name), "{src}: {module} stands below {name}, which it may know");
        }
        let knows = found.remove(*module).unwrap_or_else(|| panic!("{src} has no module {module}"));
        let unsaid: Vec<&String> = knows.difference(&may_know).collect();
        assert!(unsaid.is_empty(), "{src}: {module} knows {unsaid:?}, which this file does not say");
        let unused: Vec<&String> = may_know.difference(&knows).collect();
        assert!(
            unused.is_empty(),
            "{src}: {module} does not know {unused:?} any more: take it out of this file"
        );
        below.insert((*module).to_owned());
    }
    assert!(found.is_empty(), "{src}: modules that this file does not name: {:?}", found.keys());
}

#[test]
fn engine_modules_depend_only_on_lower_layers() {
    check("engine/src", ENGINE);
}

#[test]
fn server_modules_depend_only_on_lower_layers() {
    check("server/member/src", SERVER);
}

/// The modules of a crate with all that each knows, parents and children of each other apart: a parent declares its
/// children, and they may use what all of them share.
fn graph(src: &str) -> BTreeMap<Vec<String>, BTreeSet<Vec<String>>> {
    let files = files(src);
    let modules: BTreeSet<&Vec<String>> = files.iter().map(|file| &file.module).collect();
    let owner = |path: Vec<String>| {
        (1..=path.len()).rev().map(|length| path[..length].to_vec()).find(|module| modules.contains(module))
    };
    let knows = |file: &File| -> BTreeSet<Vec<String>> {
        let is_other =
            |module: &Vec<String>| !module.starts_with(&file.module) && !file.module.starts_with(module);
        named(file).into_iter().filter_map(owner).filter(is_other).collect()
    };
    files.iter().map(|file| (file.module.clone(), knows(file))).collect()
}

/// Modules that know each other, by way of others or not: what is left when those that know none of the others are
/// taken away again and again, and then those that none of the others know.
fn circles(mut graph: BTreeMap<Vec<String>, BTreeSet<Vec<String>>>) -> Vec<Vec<String>> {
    loop {
        let before = graph.len();
        let left: BTreeSet<Vec<String>> = graph.keys().cloned().collect();
        graph.retain(|_, knows| knows.iter().any(|module| left.contains(module)));
        let known: BTreeSet<Vec<String>> = graph.values().flatten().cloned().collect();
        graph.retain(|module, _| known.contains(module));
        if graph.len() == before {
            return graph.into_keys().collect();
        }
    }
}

#[test]
fn files_have_no_dependency_cycles() {
    let server = super::CRATES.map(|name| format!("server/{name}/src"));
    for src in server.iter().map(String::as_str).chain(["engine/src", "sim/core/src", "proptests/src"]) {
        let found: Vec<PathBuf> = circles(graph(src)).iter().map(|module| module.iter().collect()).collect();
        assert!(found.is_empty(), "{src}: these are in a circle, or on the way between two: {found:?}");
    }
}

#[test]
fn imports_and_cycles_are_detected() {
    let module = |path: &str| path.split("::").map(str::to_owned).collect::<Vec<_>>();
    let file = |name: &str, text: &str| File { module: module(name), code: code(text) };
    let text = "use super::{b::{C, d as e}, f};\n// crate::not\nfn g() { crate::h::i(); other::j() }\n\
                #[cfg(test)]\nmod tests {\n use crate::k; }";
    let found: Vec<String> = named(&file("a::x", text)).iter().map(|path| path.join("::")).collect();
    assert_eq!(found, ["a::b::C", "a::b::d", "a::f", "h::i"]);

    let knows = |pairs: &[(&str, &[&str])]| {
        pairs
            .iter()
            .map(|(name, knows)| (module(name), knows.iter().map(|name| module(name)).collect()))
            .collect()
    };
    assert_eq!(circles(knows(&[("a", &["b", "c"]), ("b", &["c"]), ("c", &[])])), Vec::<Vec<String>>::new());
    assert_eq!(
        circles(knows(&[("a", &["b"]), ("b", &["c"]), ("c", &["b", "d"]), ("d", &[])])),
        [module("b"), module("c")]
    );
}
