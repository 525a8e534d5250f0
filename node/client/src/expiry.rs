//! Keys that expire. Time is that of the key's range, in milliseconds, and begins when the write takes effect.

use crate::client::{Client, Condition, Swapped, done, expect, swapped, unexpected};
use crate::error::Error;
use crate::protocol::{Request, Response, Slice};
use std::time::Duration;

/// How long a key still lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ttl {
    /// There is no such key.
    Absent,
    /// It does not expire.
    Forever,
    /// It expires after this time.
    Left(Duration),
}

/// Rounded up: a key lives no shorter than was asked for. The node refuses what is too long.
pub(crate) fn milliseconds(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

impl Client {
    /// Writes a key that expires after `ttl`, which is not zero.
    pub async fn put_with_ttl(&self, key: &[u8], value: &[u8], ttl: Duration) -> Result<(), Error> {
        let (key, value, ttl_ms) = (Slice(key), Slice(value), milliseconds(ttl));
        self.call_newer(Request::PutWithTtl { key, value, ttl_ms }, done)
            .await
    }

    /// Writes a key that expires after `ttl`, if it is as expected. With [`Condition::Absent`] this takes a lock, with the
    /// [`Condition::Version`] that came back it keeps the lock for longer.
    pub async fn cas_with_ttl(
        &self,
        key: &[u8],
        condition: Condition<'_>,
        value: &[u8],
        ttl: Duration,
    ) -> Result<Swapped, Error> {
        let request = Request::CasWithTtl {
            key: Slice(key),
            expect: expect(condition),
            value: Slice(value),
            ttl_ms: milliseconds(ttl),
        };
        self.call_newer(request, swapped).await
    }

    /// Lets a key expire after `ttl`; zero removes it now. Whether there was such a key. It gets a new version.
    pub async fn expire(&self, key: &[u8], ttl: Duration) -> Result<bool, Error> {
        self.set_ttl(Slice(key), Some(milliseconds(ttl))).await
    }

    /// Keeps a key from expiring. Whether there was one that would have; that one gets a new version.
    pub async fn persist(&self, key: &[u8]) -> Result<bool, Error> {
        self.set_ttl(Slice(key), None).await
    }

    /// How long a key still lives. Linearizable.
    pub async fn ttl(&self, key: &[u8]) -> Result<Ttl, Error> {
        self.call_newer(Request::Ttl { key: Slice(key) }, |_, response| match response {
            Response::Ttl { exists: false, .. } => Ok(Ttl::Absent),
            Response::Ttl { left_ms, .. } => {
                Ok(left_ms.map(Duration::from_millis).map_or(Ttl::Forever, Ttl::Left))
            }
            other => unexpected(&other),
        })
        .await
    }

    async fn set_ttl(&self, key: Slice<'_>, ttl_ms: Option<u64>) -> Result<bool, Error> {
        self.call_newer(Request::Expire { key, ttl_ms }, |_, response| match response {
            Response::Changed(is_changed) => Ok(is_changed),
            other => unexpected(&other),
        })
        .await
    }
}
