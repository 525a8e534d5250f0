//! Fuzzes `multiraft::node::fuzzing::roster`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    multiraft::node::fuzzing::roster(data);
});
