//! Fuzzes `multiraft::fuzzing::frame`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    multiraft::fuzzing::frame(data);
});
