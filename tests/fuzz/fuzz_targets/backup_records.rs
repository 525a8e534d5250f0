//! Fuzzes `flotilla_backup::format::fuzzing::records`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_backup::format::fuzzing::records(data);
});
