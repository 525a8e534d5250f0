//! Fuzzes `multiraft::custom::network_fuzzing::message`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    multiraft::custom::network_fuzzing::message(data);
});
