//! Fuzz targets for the files that commands read. The private module of each command implements its targets.

/// The decoder of the files that `flotilla user import` reads.
#[derive(Debug)]
pub struct UserFiles;
