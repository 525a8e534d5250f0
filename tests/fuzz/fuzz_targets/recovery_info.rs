//! Fuzzes `flotilla_recovery::fuzzing::info`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_recovery::fuzzing::info(data);
});
