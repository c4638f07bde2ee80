//! Lists the probes in the sources, so that `many` can name those that no seed reached, and passes on the profile.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

fn main() -> io::Result<()> {
    let mut names = BTreeSet::new();
    for directory in ["../engine/src", "../server/member/src", "src"] {
        println!("cargo:rerun-if-changed={directory}");
        collect(Path::new(directory), &mut names)?;
    }
    println!("cargo:rustc-env=PROFILE={}", std::env::var("PROFILE").expect("cargo sets it"));
    let out_dir = std::env::var_os("OUT_DIR").expect("cargo sets it");
    std::fs::write(Path::new(&out_dir).join("probes.rs"), format!("&{:?}", Vec::from_iter(names)))
}

fn collect(directory: &Path, names: &mut BTreeSet<String>) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, names)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path)?;
            let code: String = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
            let calls = code.split("probe!(").skip(1);
            names.extend(calls.filter_map(|call| Some(call.split('"').nth(1)?.to_owned())));
        }
    }
    Ok(())
}
