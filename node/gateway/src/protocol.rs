//! The Redis protocol: parses commands from bytes, and writes the answers of ranges as replies.

pub(crate) mod codec;
pub(crate) mod refusal;
pub(crate) mod reply;
pub(crate) mod shape;
pub(crate) mod sink;
pub(crate) mod spec;
pub(crate) mod tree;
pub(crate) mod value;
