//! Fuzzes `flotilla_resp::fuzzing::sentinel_report`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_resp::fuzzing::sentinel_report(data);
});
