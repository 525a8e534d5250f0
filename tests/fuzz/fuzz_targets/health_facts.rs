//! Feeds `flotilla::fuzzing::health_facts`; what it promises is written there.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla::fuzzing::health_facts(data);
});
