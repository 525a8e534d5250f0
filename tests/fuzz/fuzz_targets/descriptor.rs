//! Fuzzes `flotilla_meta::fuzzing::descriptor`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_meta::fuzzing::descriptor(data);
});
