//! Re-exports the scripted node and its model for this crate's tests.

pub(super) use crate::testing::{
    IDENTITY, Model, Random, Sink, WORKERS, World, birth, command, contents, options, replica, run,
};
