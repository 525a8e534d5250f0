//! Fuzzes `flotilla_backup::share::fuzzing::coordination`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    flotilla_backup::share::fuzzing::coordination(data);
});
