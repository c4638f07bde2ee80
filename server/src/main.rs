//! The `detcd` binary.

/// Requests are small allocations that move between threads. mimalloc takes a tenth off their CPU time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    detcd_cli::main()
}
