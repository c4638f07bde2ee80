//! The binary that is shipped has nothing of the simulator in it, and no bug that was put in on purpose.

use std::path::Path;

fn binary_has() -> impl Fn(&str) -> bool {
    let binary = std::fs::read(env!("CARGO_BIN_EXE_detcd")).expect("the binary was built");
    move |needle| memchr::memmem::find(&binary, needle.as_bytes()).is_some()
}

#[test]
fn binary_has_no_madsim_symbols() {
    let has = binary_has();
    assert!(has("tokio"), "the search finds what is there");
    // A path's separator, and the beginning of a mangled name.
    for symbol in ["madsim::", "6madsim", "madsim_tokio", "madsim_tonic"] {
        assert!(!has(symbol), "{symbol} is in the binary");
    }
}

#[test]
fn binary_has_no_seeded_bugs() {
    let has = binary_has();
    assert!(has("detcd_engine"), "the search finds what is there");
    for symbol in ["detcd_sim", "sim_core", "server_sim", "seeded::is_on", "6seeded5is_on"] {
        assert!(!has(symbol), "{symbol} is in the binary");
    }
    let edits = concat!(env!("CARGO_MANIFEST_DIR"), "/../sim/seeded-bugs/edits");
    let mut bugs = Vec::new();
    find_bugs(Path::new(edits), &mut bugs);
    for bug in &bugs {
        assert!(!has(bug), "the seeded bug {bug} is in the binary");
    }
    let looked_for = bugs.len();
    assert!(looked_for >= 30, "only {looked_for} seeded bugs were looked for");
}

/// The binary under test has the feature, because `cargo test` unifies features across the workspace. `cargo build -p detcd`
/// and `cargo install --path server` resolve them for that package alone, as `cargo tree` does here.
#[test]
fn only_simulator_enables_simulation_feature() {
    let has_feature = |arguments: &[&str]| {
        let tree = std::process::Command::new(env!("CARGO"))
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .args(["tree", "--offline", "--edges", "no-dev", "--prefix", "none", "--format", "{p} {f}"])
            .args(arguments)
            .output()
            .expect("cargo runs");
        assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
        let tree = String::from_utf8_lossy(&tree.stdout);
        let engines: Vec<&str> = tree.lines().filter(|line| line.starts_with("detcd-engine ")).collect();
        assert!(!engines.is_empty(), "the engine is missing from {tree}");
        engines.iter().any(|line| line.split([' ', ',']).any(|word| word == "simulation"))
    };
    assert!(has_feature(&["--package", "detcd-sim"]), "the check does not see the feature");
    assert!(!has_feature(&["--package", "detcd"]), "the shipped binary has the simulator's hooks");
}

/// The names of the seeded bugs whose edits are below a directory.
fn find_bugs(dir: &Path, bugs: &mut Vec<String>) {
    for entry in std::fs::read_dir(dir).expect("a directory of edits") {
        let path = entry.expect("a file of edits").path();
        if path.is_dir() {
            find_bugs(&path, bugs);
        } else {
            let text = std::fs::read_to_string(&path).expect("a file of edits");
            bugs.extend(text.lines().filter_map(|line| line.strip_prefix("bug ")).map(str::to_owned));
        }
    }
}
