//! Sets `DETCD_COMMIT` for the binary, and links `src/allocator.c` and `src/entropy.c` into it.

use std::env;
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
    // Otherwise each commit would rebuild the server's tests.
    if env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        return None;
    }
    // The reflog changes with every commit and checkout. Naming a missing file would rebuild every time.
    let files = ["HEAD", "logs/HEAD"].into_iter().filter_map(|name| git(&["rev-parse", "--git-path", name]));
    for file in files.filter(|file| Path::new(file).exists()) {
        println!("cargo::rerun-if-changed={file}");
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

/// As an object, because the linker would drop it from an archive: no Rust code refers to it.
#[cfg(feature = "process")]
fn link(build: &mut cc::Build, source: &str) {
    println!("cargo::rerun-if-changed={source}");
    for object in build.file(source).compile_intermediates() {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }
}

#[cfg(feature = "process")]
fn link_allocator_defaults() {
    // It is missing if mimalloc's build script is overridden, as in a type check for another platform.
    let Some(headers) = env::var_os("DEP_MIMALLOC_INCLUDE_DIR") else {
        return println!("cargo::warning=mimalloc.h was not found, so mimalloc keeps its default options");
    };
    link(cc::Build::new().include(headers), "src/allocator.c");
}

/// If a later aws-lc renames the function, this has no effect, and a test in `source_rules` fails.
#[cfg(feature = "process")]
fn link_system_entropy() {
    // Apple's linker has no --wrap.
    if env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        return;
    }
    // The library's name, such as aws_lc_0_47_0_crypto, starts with the prefix of its symbols.
    let library = env::vars_os().find_map(|(name, value)| {
        let name = name.to_str()?;
        (name.starts_with("DEP_AWS_LC_RS_") && name.ends_with("_LIBCRYPTO"))
            .then(|| value.into_string().ok())?
    });
    let Some(prefix) = library.as_deref().and_then(|library| library.strip_suffix("crypto")) else {
        return println!("cargo::warning=aws-lc was not found, so it keeps its slow source of entropy");
    };
    let function = format!("{prefix}CRYPTO_get_vm_ube_supported");
    link(cc::Build::new().define("WRAPPER", format!("__wrap_{function}").as_str()), "src/entropy.c");
    println!("cargo::rustc-link-arg-bins=-Wl,--wrap={function}");
}

fn main() {
    #[cfg(feature = "process")]
    {
        link_allocator_defaults();
        link_system_entropy();
    }
    println!("cargo::rerun-if-env-changed=DETCD_COMMIT");
    let commit = env::var("DETCD_COMMIT").ok().or_else(checked_out).unwrap_or_default();
    println!("cargo::rustc-env=DETCD_COMMIT={commit}");
}
