//! Fuzzes `flotilla_request::range_ops::audit::fuzzing::audit`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_request::range_ops::audit::fuzzing::audit(data);
});
