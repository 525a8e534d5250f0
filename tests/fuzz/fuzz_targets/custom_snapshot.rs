//! Fuzzes `multiraft::custom::storage_fuzzing::snapshot`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    multiraft::custom::storage_fuzzing::snapshot(data);
});
