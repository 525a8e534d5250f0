//! Fuzzes `flotilla_client::fuzzing::span_response`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_client::fuzzing::span_response(data);
});
