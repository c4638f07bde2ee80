//! `detcd-sim` under a second name, so that the build with seeded bugs does not overwrite the ordinary binary.
//! `detcd-sim bugs` builds and runs it (src/cli/seeded_build.rs).

fn main() -> std::process::ExitCode {
    #[cfg(madsim)]
    return detcd_sim::cli::main();
    #[cfg(not(madsim))]
    std::process::ExitCode::FAILURE
}
