//! Sets `DETCD_COMMIT` for the binary, from the variable of that name or from the checkout, and links `src/allocator.c` into it.

use std::path::Path;
use std::process::Command;

fn git(arguments: &[&str]) -> Option<String> {
    // An exported tree may lie inside another repository.
    Path::new("../.git").exists().then_some(())?;
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

fn checked_out() -> Option<String> {
    // The reflog changes with every commit and checkout. Naming a missing file would rebuild every time.
    let files = ["HEAD", "logs/HEAD"].into_iter().filter_map(|name| git(&["rev-parse", "--git-path", name]));
    for file in files.filter(|file| Path::new(file).exists()) {
        println!("cargo::rerun-if-changed={file}");
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

#[cfg(feature = "process")]
fn link_allocator_defaults() {
    const SOURCE: &str = "src/allocator.c";
    println!("cargo::rerun-if-changed={SOURCE}");
    // It is missing if mimalloc's build script is overridden, as in a type check for another platform.
    let Some(headers) = std::env::var_os("DEP_MIMALLOC_INCLUDE_DIR") else {
        return println!("cargo::warning=mimalloc.h was not found, so mimalloc keeps its default options");
    };
    // The linker would drop it from an archive, because nothing refers to a constructor.
    for object in cc::Build::new().include(headers).file(SOURCE).compile_intermediates() {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }
}

fn main() {
    #[cfg(feature = "process")]
    link_allocator_defaults();
    println!("cargo::rerun-if-env-changed=DETCD_COMMIT");
    let commit = std::env::var("DETCD_COMMIT").ok().or_else(checked_out).unwrap_or_default();
    println!("cargo::rustc-env=DETCD_COMMIT={commit}");
}
