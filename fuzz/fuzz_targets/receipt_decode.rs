//! See `detcd_fuzz::storage_decode`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| detcd_fuzz::cost::bounded(
    data,
    detcd_fuzz::storage_decode::receipt
));
