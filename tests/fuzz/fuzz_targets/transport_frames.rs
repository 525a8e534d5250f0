//! Fuzzes `transport_quic::fuzzing::frames`, whose documentation lists the checked properties.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    transport_quic::fuzzing::frames(data);
});
