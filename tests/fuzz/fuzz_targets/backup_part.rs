//! Fuzzes `flotilla_backup::format::fuzzing::part`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_backup::format::fuzzing::part(data);
});
