//! Fuzzes `flotilla_backup::lines::fuzzing::lines`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_backup::lines::fuzzing::lines(data);
});
