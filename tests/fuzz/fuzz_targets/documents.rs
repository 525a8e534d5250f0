//! Fuzzes `flotilla_server::fuzzing::documents`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_server::fuzzing::documents(data);
});
