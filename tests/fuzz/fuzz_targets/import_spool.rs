//! Fuzzes `flotilla_backup::follower::fuzzing::spool`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_backup::follower::fuzzing::spool(data);
});
