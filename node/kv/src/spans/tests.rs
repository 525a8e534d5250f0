//! Tests of feeds and fences.
