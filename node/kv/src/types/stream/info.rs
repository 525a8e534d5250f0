//! Describes a stream, its groups, their consumers and their pending entries, for XINFO and XPENDING.

use super::entries::{list, pair};
use super::group::{Consumer, Group, no_group};
use super::id::IdRange;
use super::storage::{AccessResult, Stream};
use crate::collection::Outcome;
use crate::encoding::Slice;
use crate::keyspace::state::Direction;
use crate::legacy::Dialect;
use crate::limits::STREAM_TRIM_STEP;
use crate::tree::Tree;
use serde::{Deserialize, Serialize};

/// The least number of pending entries that XPENDING reads at once if it may have to skip some.
const FILTERED_PAGE_ENTRIES: u64 = 64;

/// The value that stands for a time if a consumer has never been active, or if an entry is released.
const NEVER: Tree = Tree::Integer(-1);

/// A selection among the pending entries of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingQuery<'a> {
    /// The IDs of the entries.
    pub ids: IdRange,
    /// The maximum number of entries.
    pub count: u64,
    /// The time in milliseconds that must have passed since an entry's last delivery.
    pub idle_min: u64,
    /// The consumer that must have the entries.
    #[serde(borrow)]
    pub consumer: Option<Slice<'a>>,
}

impl PendingQuery<'_> {
    pub(super) fn run(&self, stream: &Stream<'_>, group: &[u8]) -> Outcome {
        let group = Group::open(stream, group)?;
        let consumer = match self.consumer {
            Some(name) => Some(group.find_consumer(stream, name.0)?.unwrap_or_default()),
            None => None,
        };
        let page_min = if self.idle_min > 0 {
            FILTERED_PAGE_ENTRIES
        } else {
            0
        };
        let mut found = Vec::new();
        let mut rest = Some(self.ids);
        let mut wanted = self.count;
        while let Some(ids) = rest.filter(|_| wanted > 0) {
            let size = wanted.max(page_min);
            let page = group.pending(stream, consumer.as_ref(), ids, size)?;
            let next = page
                .last()
                .filter(|_| page.len() as u64 == size)
                .and_then(|(id, _)| id.next());
            rest = next.map(|first| IdRange { first, ..ids });
            for (id, delivery) in page {
                let idle = stream.context.now().saturating_sub(delivery.time);
                if delivery.is_idle(stream.context.now(), self.idle_min) && wanted > 0 {
                    let idle = if delivery.release.is_some() {
                        NEVER
                    } else {
                        Tree::count(idle)
                    };
                    let consumer = Tree::Bulk(delivery.consumer.into());
                    found.push(Tree::Array(vec![
                        id.into(),
                        consumer,
                        idle,
                        Tree::count(delivery.count),
                    ]));
                    wanted -= 1;
                }
            }
        }
        Ok(Tree::Array(found))
    }
}

/// Answers with the number of a group's pending entries, their least and greatest IDs, and each consumer's share.
pub(super) fn pending_summary(stream: &Stream<'_>, group: &[u8]) -> Outcome {
    let group = Group::open(stream, group)?;
    let Some(last) = group.last_pending(stream)? else {
        return Ok(Tree::Array(vec![
            Tree::Integer(0),
            Tree::Nil,
            Tree::Nil,
            Tree::NilArray,
        ]));
    };
    let owners = group
        .consumers(stream)?
        .into_iter()
        .filter(|(_, consumer)| consumer.backlog.count > 0);
    let shares = owners.map(|(name, consumer)| {
        Tree::Array(vec![
            name.into(),
            Tree::Bulk(consumer.backlog.count.to_string().into()),
        ])
    });
    let backlog = group.state.backlog;
    Ok(Tree::Array(vec![
        Tree::count(backlog.count),
        backlog.first.into(),
        last.into(),
        Tree::Array(shares.collect()),
    ]))
}

fn map(fields: impl IntoIterator<Item = (&'static str, Tree)>) -> Tree {
    Tree::Map(
        fields
            .into_iter()
            .map(|(name, value)| (name.into(), value))
            .collect(),
    )
}

/// Runs XINFO STREAM. `full_count` is the maximum length of the lists of entries in the full form.
pub(super) fn describe(stream: &Stream<'_>, full_count: Option<u64>) -> Outcome {
    // There is no radix tree, but clients expect these fields. They count the steps in which the stream is trimmed.
    let steps = stream.parts.length.div_ceil(STREAM_TRIM_STEP);
    let mut fields = vec![
        ("length", Tree::count(stream.parts.length)),
        ("radix-tree-keys", Tree::count(steps)),
        ("radix-tree-nodes", Tree::count(steps + 1)),
        ("last-generated-id", stream.meta.last.into()),
        ("max-deleted-entry-id", stream.meta.max_deleted.into()),
        ("entries-added", Tree::count(stream.meta.added)),
        ("recorded-first-entry-id", stream.meta.first.into()),
    ];
    // Some clients reject fields that they do not know, so only a stream that uses a feature shows its fields.
    if let Some(idempotence) = stream.meta.idempotence {
        let counters = [
            ("idmp-duration", idempotence.seconds),
            ("idmp-maxsize", idempotence.messages_max),
            ("pids-tracked", idempotence.producers),
            ("iids-tracked", idempotence.messages),
            ("iids-added", idempotence.added),
            ("iids-duplicates", idempotence.duplicates),
        ];
        fields.extend(counters.map(|(name, count)| (name, Tree::count(count))));
    }
    if let Some(count) = full_count {
        fields.push((
            "entries",
            list(stream.entries(IdRange::ALL, Direction::Forward, count)?),
        ));
        let groups = Group::all(stream)?
            .into_iter()
            .map(|group| full_group(stream, &group, count));
        fields.push(("groups", Tree::Array(groups.collect::<AccessResult<_>>()?)));
    } else {
        fields.push(("groups", Tree::count(stream.meta.groups)));
        for (name, direction) in [
            ("first-entry", Direction::Forward),
            ("last-entry", Direction::Backward),
        ] {
            fields.push((
                name,
                stream
                    .entries(IdRange::ALL, direction, 1)?
                    .pop()
                    .map_or(Tree::Nil, pair),
            ));
        }
    }
    Ok(map(fields))
}

fn full_group(stream: &Stream<'_>, group: &Group, count: u64) -> AccessResult<Tree> {
    let pending = |consumer: Option<&Consumer>| {
        let items = group
            .pending(stream, consumer, IdRange::ALL, count)?
            .into_iter()
            .map(|(id, delivery)| {
                let owner = consumer.is_none().then(|| Tree::Bulk(delivery.consumer.into()));
                let numbers = [delivery.time, delivery.count].map(Tree::count);
                Tree::Array([id.into()].into_iter().chain(owner).chain(numbers).collect())
            });
        AccessResult::Ok(Tree::Array(items.collect()))
    };
    let consumers = group.consumers(stream)?.into_iter().map(|(name, consumer)| {
        let mut fields = vec![("name", name.into()), ("seen-time", Tree::count(consumer.seen))];
        if stream.dialect == Dialect::Current {
            fields.push(("active-time", consumer.active().map_or(NEVER, Tree::count)));
        }
        fields.push(("pel-count", Tree::count(consumer.backlog.count)));
        fields.push(("pending", pending(Some(&consumer))?));
        Ok(map(fields))
    });
    let mut fields = vec![("name", group.name.clone().into())];
    fields.extend(progress(stream, group));
    fields.push(("pel-count", Tree::count(group.state.backlog.count)));
    if let released @ 1.. = group.state.claims.released {
        fields.push(("nacked-count", Tree::count(released)));
    }
    fields.extend([
        ("pending", pending(None)?),
        ("consumers", Tree::Array(consumers.collect::<AccessResult<_>>()?)),
    ]);
    Ok(map(fields))
}

/// Returns the fields that show how far `group` has read.
fn progress(stream: &Stream<'_>, group: &Group) -> [(&'static str, Tree); 3] {
    let last = group.state.last_delivered;
    let added = stream.meta.added;
    let counted = group
        .state
        .entries_read
        .filter(|_| added > 0 && !stream.has_gap_from(last));
    let length = stream.parts.length;
    let has_all_ahead = length == 0 || last.max(stream.meta.max_deleted) < stream.meta.first;
    let read = if stream.dialect == Dialect::Current && has_all_ahead {
        Some(added.saturating_sub(length))
    } else {
        counted.or_else(|| stream.added_up_to(last))
    };
    [
        ("last-delivered-id", last.into()),
        (
            "entries-read",
            group.state.entries_read.map_or(Tree::Nil, Tree::count),
        ),
        (
            "lag",
            read.map_or(Tree::Nil, |read| {
                Tree::Integer(added.wrapping_sub(read).cast_signed())
            }),
        ),
    ]
}

/// Runs XINFO GROUPS.
pub(super) fn describe_groups(stream: &Stream<'_>) -> Outcome {
    let groups = Group::all(stream)?.into_iter().map(|group| {
        let fields = [
            ("name", group.name.clone().into()),
            ("consumers", Tree::count(group.state.consumers)),
            ("pending", Tree::count(group.state.backlog.count)),
        ];
        map(fields.into_iter().chain(progress(stream, &group)))
    });
    Ok(Tree::Array(groups.collect()))
}

/// Runs XINFO CONSUMERS.
pub(super) fn describe_consumers(stream: &Stream<'_>, name: &[u8]) -> Outcome {
    let group = Group::find(stream, name)?.ok_or_else(|| no_group(stream, name))?;
    let since = |time: u64| Tree::count(stream.context.now().saturating_sub(time));
    let consumers = group.consumers(stream)?.into_iter().map(|(name, consumer)| {
        let mut fields = vec![
            ("name", name.into()),
            ("pending", Tree::count(consumer.backlog.count)),
            ("idle", since(consumer.seen)),
        ];
        if stream.dialect == Dialect::Current {
            fields.push(("inactive", consumer.active().map_or(NEVER, since)));
        }
        map(fields)
    });
    Ok(Tree::Array(consumers.collect()))
}
