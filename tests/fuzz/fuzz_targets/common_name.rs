//! Fuzzes `flotilla_config::tls::fuzzing::common_name`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_config::tls::fuzzing::common_name(data);
});
