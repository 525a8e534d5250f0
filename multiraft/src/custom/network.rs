//! Adapts a request and response transport to the network traits.
