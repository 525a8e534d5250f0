//! Fuzzes `flotilla_placement::usage::fuzzing::usage`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_placement::usage::fuzzing::usage(data);
});
