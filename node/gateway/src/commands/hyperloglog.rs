//! The commands on HyperLogLogs.

use super::call::{Call, Handler, Outcome, commands};
use flotilla_kv::types::hyperloglog::HyperLogLogOperation;

/// The commands on HyperLogLogs, and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "pfadd" -2 [write denyoom fast] (1 1 1 Write) hyperloglog "Add elements to a HyperLogLog." => pfadd;
    "pfcount" -2 [readonly] (1 -1 1 Read) hyperloglog "Estimate the number of different elements."
        => |call| call.operate(HyperLogLogOperation::Count);
    "pfmerge" -2 [write denyoom] (1 -1 1 ReadWrite Read) hyperloglog "Merge HyperLogLogs into the first one." => pfmerge;
};

fn pfadd(call: &mut Call<'_>) -> Outcome {
    let elements = call.rest(2);
    let bytes_max = call.whole_bytes_max() as u64;
    if call.allows_pieces() {
        return call.operate(HyperLogLogOperation::AddToPieces { elements, bytes_max });
    }
    call.operate(HyperLogLogOperation::Add { elements, bytes_max })
}

fn pfmerge(call: &mut Call<'_>) -> Outcome {
    let bytes_max = call.whole_bytes_max() as u64;
    call.operate(HyperLogLogOperation::Merge { bytes_max })
}
