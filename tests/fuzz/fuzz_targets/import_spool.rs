//! Fuzzes `flotilla_migrate::follower::fuzzing::spool`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_migrate::follower::fuzzing::spool(data);
});
