//! The public items that `transport-quic` added or extended at f5ec6cca. See `mod.rs`.

use super::*;

fn transport_throttle_bulk(it: &transport_quic::Transport, bytes_per_second: u64) {
    transport_quic::Transport::throttle_bulk(it, bytes_per_second)
}
fn transport_prepare_shutdown(it: &transport_quic::Transport) {
    transport_quic::Transport::prepare_shutdown(it)
}
