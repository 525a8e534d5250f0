//! Tests of the whole crate: the scripts in `testscripts/`, seeded chaos tests, model-based tests of the pure
//! parts, and a smoke test.

mod chaos;
mod following;
mod lapses;
mod ledger;
mod log;
mod node_lease_model;
mod patience;
mod quorum;
mod scripts;
mod seeds;
mod slow_disks;
mod smoke;
