//! Fuzzes `flotilla_rdb::fuzzing::rdb`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_rdb::fuzzing::rdb(data);
});
