//! Tests of the crate as a whole, with one file for each subject.

mod allocations;
mod amend;
mod backward;
mod cold;
mod compression;
mod conformance;
mod conversion;
mod crash;
mod deferred;
mod directory;
mod faults;
mod files;
mod flips;
mod forks;
mod format;
mod halts;
mod hangs;
mod hot_rows;
mod lifecycle;
mod loads;
mod lone;
mod members;
mod memtable;
mod node;
mod offline;
mod panics;
mod pins;
mod probes;
mod readers;
mod reads;
mod room;
mod row_reader;
mod runs;
mod scale;
mod scrub;
pub(crate) mod seeds;
mod sizes;
mod space;
mod threads;
mod world;

/// Returns `true` if `FLOTILLA_THOROUGH` is set. Tests then try every case instead of a sample. See
/// CONTRIBUTING.md.
fn is_thorough() -> bool {
    std::env::var_os("FLOTILLA_THOROUGH").is_some()
}
