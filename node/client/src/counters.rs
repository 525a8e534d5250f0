//! Counters: values that are a signed 64-bit number in decimal text, as Redis clients have them.

use crate::client::{Client, integer};
use crate::error::Error;
use crate::expiry::milliseconds;
use crate::protocol::{Request, Slice};
use std::time::Duration;

impl Client {
    /// Adds to a counter, and returns the sum. A key that does not exist counts as 0; one that expires keeps its time.
    ///
    /// A value that is no number, or a sum beyond `i64`, is [`Error::BadRequest`] and changes nothing. To repeat the call after
    /// [`Error::Unknown`] may count twice: [`exactly_once`](crate::ClientOptions::exactly_once) repeats it safely.
    pub async fn increment(&self, key: &[u8], by: i64) -> Result<i64, Error> {
        self.add(Slice(key), by, None).await
    }

    /// The same, but a counter that this call makes expires after `ttl`: it counts what happens within that time.
    pub async fn increment_with_ttl(&self, key: &[u8], by: i64, ttl: Duration) -> Result<i64, Error> {
        self.add(Slice(key), by, Some(milliseconds(ttl))).await
    }

    async fn add(&self, key: Slice<'_>, by: i64, ttl_ms: Option<u64>) -> Result<i64, Error> {
        self.call_newer(Request::Increment { key, by, ttl_ms }, integer)
            .await
    }
}
