//! The fuzz target for the entries of transactions across ranges and their replies.

use crate::txn::Place;
use crate::txn::flush::FlushRequest;
use crate::txn::locks::Locks;
use crate::txn::protocol::{
    Attempt, Change, Commit, Home, Lock, Message, Once, RangeLock, Reply, Resolve, Row,
};
use crate::{Answer, Applier, Mark, Slice};
use bytes::Bytes;
use multiraft::Timestamp;
use std::collections::BTreeMap;

const ATTEMPT: Attempt = Attempt {
    node: 1,
    incarnation: 2,
    number: 3,
};
const KEY: Slice<'_> = Slice(b"key");
const PLACE: Place = Place {
    group: 2,
    generation: 1,
};
const ONCE: Once<'_> = Once {
    key: KEY,
    mark: Mark {
        client: 1,
        number: 1,
        expires: 5000,
    },
};

/// Decodes `data` as a message, a reply and a flush, and checks their round trips. Applies it twice to a range
/// that has an intent, and checks the answers and that the range's rows still describe its locks.
pub fn transaction(data: &[u8]) -> bool {
    let message = Message::decode(data);
    let reply = Reply::decode(data);
    if let Some(message) = &message {
        assert_eq!(Message::decode(&message.encode()).as_ref(), Some(message));
    }
    if let Some(reply) = &reply {
        assert_eq!(Reply::decode(&reply.encode()).as_ref(), Some(reply));
    }
    if message.is_some() {
        let mut rows = BTreeMap::<Bytes, Bytes>::new();
        let mut locks = Locks::default();
        for payload in [&lock(KEY).encode(), data, data] {
            let mut applier = Applier::begin(&mut rows);
            let answer = applier.command_with(&mut locks, PLACE, Timestamp(1000), payload);
            applier.finish();
            assert!(Reply::decode(&answer).is_some() || Answer::decode(answer).is_some());
        }
        let loaded = Locks::load(&rows);
        assert!(loaded.intents().eq(locks.intents()) && loaded.records().eq(locks.records()));
    }
    let flush = FlushRequest::decode(data);
    if let Some(flush) = flush {
        assert_eq!(FlushRequest::decode(&flush.encode()), Some(flush));
    }
    message.is_some() || reply.is_some() || flush.is_some()
}

fn lock(key: Slice<'_>) -> Message<'_> {
    Message::Lock(Lock {
        attempt: ATTEMPT,
        home: KEY,
        keys: vec![(key, true)],
        as_home: Some(Home {
            group: PLACE.group,
            generation: PLACE.generation,
            once: Some(ONCE),
        }),
        grows: true,
        values_max: 1000,
        waits: true,
        age_us: 400,
        is_install: false,
        extent: (KEY, key),
    })
}

/// Returns an encoding of each message and of each kind of reply that has fields.
pub fn transaction_seeds() -> Vec<Vec<u8>> {
    let attempt = ATTEMPT;
    let value = Slice(b"value");
    let changes = vec![Change {
        key: KEY,
        content: crate::Content::String(value),
        deadline: Some(9000),
    }];
    let home = Resolve {
        attempt,
        key: KEY,
        number: Some(1),
        changes,
    };
    let messages = [
        lock(Slice(b"other")),
        Message::Resolve(home.clone()),
        Message::Commit(Commit {
            others: vec![home.clone()],
            home,
            kept: Some((ONCE, value)),
        }),
        Message::Abort { attempt, home: KEY },
        Message::Forget { attempt, home: KEY },
    ];
    let rows = vec![
        None,
        Some(Row {
            version: 4,
            deadline: None,
            is_collection: false,
            length: 5,
            value,
        }),
    ];
    let replies = [
        Reply::Granted {
            number: 5,
            clock: 1000,
            rows,
            absences: Vec::new(),
        },
        Reply::Kept(value),
        Reply::Committed(value),
    ];
    let encoded = messages
        .iter()
        .map(Message::encode)
        .chain(replies.iter().map(Reply::encode));
    encoded.chain(flush_seeds()).map(Vec::from).collect()
}

fn flush_seeds() -> [Bytes; 3] {
    let lock = RangeLock {
        attempt: ATTEMPT,
        home: KEY,
        start: Slice(b""),
        end: None,
        scope: Some(1).into(),
        as_home: None,
        waits: true,
    };
    let granted = Reply::RangeGranted {
        number: 5,
        clock: 1000,
        has_feed: true,
        has_keys: true,
    };
    let request = FlushRequest {
        scope: Some(1).into(),
        then: Some(KEY),
    };
    [
        Message::LockRange(lock).encode(),
        granted.encode(),
        request.encode(),
    ]
}
