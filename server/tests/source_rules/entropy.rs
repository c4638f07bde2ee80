//! The binary takes its randomness from the operating system (`src/entropy.c`).

/// The linker discards a function that nothing calls.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the linker option --wrap")]
fn jitter_entropy_override_is_linked() {
    let binary = std::fs::read(env!("CARGO_BIN_EXE_detcd")).expect("the binary was built");
    let mut symbols = binary.split(|byte| *byte == 0);
    assert!(
        symbols.any(|name| name.starts_with(b"__wrap_aws_lc") && name.ends_with(b"_CRYPTO_get_vm_ube_supported")),
        "aws-lc no longer calls src/entropy.c; check how this version selects its source of entropy"
    );
}
