//! Fuzzes `flotilla_backup::repository::fuzzing::listing`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_backup::repository::fuzzing::listing(data);
});
