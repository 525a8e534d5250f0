//! Fuzz targets for the files that commands read. The private module of each command implements its targets.

/// The decoders of the JSON files that `flotilla debug recover` reads.
#[derive(Debug)]
pub struct RecoveryFiles;

/// The decoder of the files that `flotilla user import` reads.
#[derive(Debug)]
pub struct UserFiles;
