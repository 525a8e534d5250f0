//! Fuzzes `flotilla_config::options::fuzzing::config`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_config::options::fuzzing::config(data);
});
