//! Everything that a node reports about itself: metrics, health checks, the log, the security log, its
//! memory use and the timing of each stage of a write.

pub mod checks;
pub mod log;
pub mod memory;
pub mod metrics;
pub mod security_log;
pub mod stages;
