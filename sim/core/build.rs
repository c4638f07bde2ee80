//! Lists the probes in the sources, so that `many` can name those that no seed reached. Also exports the
//! profile and the path of sim/ as environment variables.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

const SOURCES: [&str; 4] = ["../engine/src", "../server/member/src", "core/src", "tests/simulation"];

fn main() -> io::Result<()> {
    // The `detcd-sim` package also uses this build script, for its unit tests.
    let package = std::env::current_dir()?;
    let sim = package.ancestors().find(|dir| dir.ends_with("sim")).expect("both packages are in sim/");
    println!("cargo:rustc-env=SIM_DIR={}", sim.display());
    let mut code = String::new();
    for path in SOURCES {
        collect(&sim.join(path), &mut code)?;
    }
    println!("cargo:rustc-env=PROFILE={}", std::env::var("PROFILE").expect("cargo sets it"));
    let out_dir = std::env::var_os("OUT_DIR").expect("cargo sets it");
    for (call, file) in [("probe!(", "probes.rs"), ("require_probe(", "directed.rs")] {
        let arguments = code.split(call).skip(1).filter_map(|rest| rest.trim_start().strip_prefix('"'));
        let names: BTreeSet<&str> = arguments.filter_map(|rest| rest.split('"').next()).collect();
        std::fs::write(Path::new(&out_dir).join(file), format!("&{:?}", Vec::from_iter(names)))?;
    }
    Ok(())
}

/// Appends the Rust code under `path`, without its comment lines.
fn collect(path: &Path, code: &mut String) -> io::Result<()> {
    if path.is_dir() {
        std::fs::read_dir(path)?.try_for_each(|entry| collect(&entry?.path(), code))?;
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        // Track files rather than directories, whose golden scripts change often. A new module is still
        // detected, because it changes its parent module.
        println!("cargo:rerun-if-changed={}", path.display());
        code.extend(
            std::fs::read_to_string(path)?.lines().filter(|line| !line.trim_start().starts_with("//")),
        );
    }
    Ok(())
}
