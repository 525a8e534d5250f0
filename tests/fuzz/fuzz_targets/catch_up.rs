//! Fuzzes `flotilla::fuzzing::catch_up`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla::fuzzing::catch_up(data);
});
