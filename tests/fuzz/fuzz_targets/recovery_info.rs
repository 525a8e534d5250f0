//! Fuzzes `flotilla_cli::fuzzing::RecoveryFiles::info`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_cli::fuzzing::RecoveryFiles::info(data);
});
