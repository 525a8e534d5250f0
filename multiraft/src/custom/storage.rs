//! Adapts a key-value store to the storage traits.
