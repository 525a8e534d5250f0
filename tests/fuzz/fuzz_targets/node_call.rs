//! Fuzzes `multiraft::node::fuzzing::call`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    multiraft::node::fuzzing::call(data);
});
