//! Fuzzes `store_redb::fuzzing::bookmark`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    store_redb::fuzzing::bookmark(data);
});
