//! `detcd-sim` under a second name, so that the build with seeded bugs does not overwrite the ordinary binary.
//! `detcd-sim bugs` builds and runs it (sim/core/src/cli/seeded_build.rs).

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    #[cfg(madsim)]
    return sim_core::cli::main();
    #[cfg(not(madsim))]
    std::process::ExitCode::FAILURE
}
