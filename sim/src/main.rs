//! `detcd-sim`: runs seeds.

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(any(madsim, doc))]
fn main() -> std::process::ExitCode {
    sim_core::cli::main()
}

#[cfg(not(any(madsim, doc)))]
fn main() {
    eprintln!(
        "detcd-sim was built without --cfg madsim: unset RUSTFLAGS and run cargo inside the repository"
    );
    std::process::exit(1);
}
