// Makes aws-lc seed its random number generator from the operating system.
//
// By default it first measures CPU jitter, which takes several times as long as the rest of a `detcd ctl` call. Its build script
// omits that only for AWS_LC_SYS_NO_JITTER_ENTROPY=1, which a package cannot set under `cargo install --git`. aws-lc selects the
// same sources at run time on a virtual machine that may be cloned, and asks CRYPTO_get_vm_ube_supported for nothing else.
// build.rs has the linker redirect that call to this function.
int WRAPPER(void) {
    return 1;
}
