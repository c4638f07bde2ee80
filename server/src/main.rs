//! The `detcd` binary.

/// Requests are small allocations that move between threads. mimalloc serves them with less CPU time than glibc.
/// `allocator.c` sets its options.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    detcd_cli::set_commit(env!("DETCD_COMMIT"));
    detcd_cli::main()
}
