//! See `detcd_fuzz::certificate_chain`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| detcd_fuzz::cost::bounded(
    data,
    detcd_fuzz::certificate_chain::run
));
