//! Feeds `flotilla::fuzzing::clock_repair`; what it promises is written there.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla::fuzzing::clock_repair(data);
});
