//! Fuzzes `flotilla_meta::fuzzing::answer`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_meta::fuzzing::answer(data);
});
