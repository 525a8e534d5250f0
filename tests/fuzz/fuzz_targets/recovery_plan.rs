//! Feeds `flotilla::fuzzing::RecoveryFiles::plan`; what it promises is written there.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla::fuzzing::RecoveryFiles::plan(data);
});
