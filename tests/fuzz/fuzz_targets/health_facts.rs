//! Fuzzes `flotilla_placement::health::fuzzing::health_facts`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_placement::health::fuzzing::health_facts(data);
});
