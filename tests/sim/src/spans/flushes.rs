//! Fills database 1 and flushes it again and again, and checks `flush_whole`.
//!
//! The feed covers that database, so each flush locks all ranges while the other clients run their transactions,
//! and `check/transactions` judges those locks. Some rounds write names that are so long that the store drops the
//! rows as intervals. The comparison of the replicas then covers crashes and snapshots after such a drop.

use super::tasks::Port;
use crate::check::FLUSH_WHOLE;
use crate::clock::{MS, Nanos};
use bytes::Bytes;
use flotilla_kv::limits::{FLUSH_KEY_BYTES_MAX, FLUSH_POINTS_MAX};
use flotilla_kv::txn::flush::FlushRequest;
use flotilla_kv::{Answer, Query, Slice, StringCommand, database};
use flotilla_router::service::Kind;

const DATABASE: u16 = 1;
const PAUSE: Nanos = 100 * MS;
/// The length of a long name, in bytes.
const NAME_BYTES: usize = 16 << 10;

pub(super) async fn run(mut port: Port) {
    // A flush whose outcome is not known may take effect at any later time.
    let mut is_in_doubt = false;
    for round in 0..FLUSH_POINTS_MAX {
        let is_large = port.rng.chance(500);
        let (count, width) = if is_large {
            (FLUSH_KEY_BYTES_MAX / NAME_BYTES + 1, NAME_BYTES)
        } else {
            (2, 0)
        };
        let mut written = Vec::new();
        for number in 0..count {
            let key = key(&format!("{round} {number:width$}"));
            let put = put(&key);
            if port
                .submit(key.clone(), Kind::Write, put)
                .await
                .and_then(Answer::decode)
                == Some(Answer::Done)
            {
                written.push(key);
            }
        }
        let kept = key(&format!("{round} kept"));
        let then = put(&kept);
        let request = FlushRequest {
            scope: Some(DATABASE).into(),
            then: Some(Slice(&then)),
        };
        let answer = port.submit(Bytes::new(), Kind::Write, request.encode()).await;
        is_in_doubt |= answer.is_none();
        let is_done = answer.and_then(Answer::decode) == Some(Answer::Done);
        port.pause(PAUSE).await;
        if is_done {
            port.with(|world| world.totals.flushes += 1).await;
            for key in written {
                expect(&mut port, key, 0).await;
            }
            if !is_in_doubt {
                expect(&mut port, kept, 1).await;
            }
        }
        if port.is_quiet().await {
            return;
        }
    }
}

fn key(name: &str) -> Bytes {
    database::key(DATABASE, name.as_bytes()).into_owned().into()
}

fn put(key: &[u8]) -> Bytes {
    let key = Slice(key);
    let value = Slice(b"value");
    StringCommand::Put { key, value }.encode()
}

/// Reports a violation if a read of `key` succeeds, and finds another number of keys than `expected`.
async fn expect(port: &mut Port, key: Bytes, expected: i64) {
    let keys = vec![Slice(&key)];
    let query = Query::Exists { keys }.encode();
    let answer = port.submit(key.clone(), Kind::Read, query).await;
    if let Some(Answer::Integer(found)) = answer.and_then(Answer::decode)
        && found != expected
    {
        let name = key.slice(..key.len().min(32));
        let text = format!("after a flush, {name:?} exists {found} times instead of {expected}");
        port.with(|world| world.checkers.fail(FLUSH_WHOLE, text)).await;
    }
}
