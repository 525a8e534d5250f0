//! Fuzzes `flotilla_backup::repository::fuzzing::profiles`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_backup::repository::fuzzing::profiles(data);
});
