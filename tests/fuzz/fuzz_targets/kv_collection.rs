//! Fuzzes `flotilla_kv::fuzzing::collection`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_kv::fuzzing::collection(data);
});
