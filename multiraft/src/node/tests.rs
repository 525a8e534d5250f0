//! Nodes in memory.
