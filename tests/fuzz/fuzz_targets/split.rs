//! Fuzzes `flotilla::fuzzing::split`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla::fuzzing::split(data);
});
