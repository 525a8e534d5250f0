//! Fuzzes `multiraft::fuzzing::snapshot_resume`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    multiraft::fuzzing::snapshot_resume(data);
});
