//! Tests of transactions across ranges.
