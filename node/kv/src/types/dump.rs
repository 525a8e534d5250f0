//! DUMP and RESTORE, which move a whole value of any type in the format of Redis.
//!
//! The gateway parses the payload of RESTORE, and sends the rows. A log entry therefore keeps its effect when
//! the parser learns a new version of the format.

use super::elements::ElementReader;
use crate::answer::Failure;
use crate::collection::{Context, Effect, HasEffect, Interval, Operate, Outcome, Stop};
use crate::encoding::Slice;
use crate::keyspace::change::{CollectionChange, Content};
use crate::keyspace::event::Event;
use crate::keyspace::head::decode_head;
use crate::keyspace::state::Direction;
use crate::limits::{STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::operands::Lifetime;
use crate::tree::Tree;
use bytes::Bytes;
use flotilla_rdb::{Element, Key, Writer};
use serde::{Deserialize, Serialize};

/// An operation on a whole value. New variants must be appended, because their order defines the log's
/// format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DumpOperation<'a> {
    /// Answers with the serialized value.
    Dump,
    /// Creates the key.
    Restore {
        /// The value, or the error for its payload. Redis reports an existing key before that error.
        #[serde(borrow)]
        content: Result<Content<'a>, Slice<'a>>,
        /// The key's expiry.
        lifetime: Lifetime,
        /// Whether an existing key is replaced. Otherwise it is an error.
        replaces: bool,
    },
}

impl HasEffect for DumpOperation<'_> {
    fn effect(&self) -> Effect {
        match self {
            Self::Dump => Effect::Reads,
            Self::Restore { .. } => Effect::Grows,
        }
    }

    fn event(&self, _now: u64) -> Event {
        Event::generic("restore")
    }
}

impl Operate for DumpOperation<'_> {
    fn run(&self, context: &Context<'_>) -> Outcome {
        let key = context.key(0)?;
        let Self::Restore {
            content,
            lifetime,
            replaces,
        } = self
        else {
            return dump(context, key);
        };
        if context.record(key)?.is_some() && !replaces {
            return Err("BUSYKEY Target key name already exists.".into());
        }
        match content {
            // No log entry is long enough for such a string, and a program divides it into pieces.
            Ok(Content::String(value))
                if (VALUE_BYTES_MAX + 1..=STRING_BYTES_MAX).contains(&(value.0.len() as u64)) =>
            {
                context.require_program()?;
                context.replace_string(key, Bytes::copy_from_slice(value.0));
            }
            Ok(Content::String(value)) => {
                context.save_string(key, Bytes::copy_from_slice(value.0), u64::MAX)?
            }
            Ok(Content::Collection(change)) => restore_collection(context, key, change)?,
            Ok(Content::Deleted | Content::Staged { .. } | Content::StagedValues { .. }) => {
                return Err(Failure::Undecodable.into());
            }
            Err(error) => return Err(Stop::Error(Bytes::copy_from_slice(error.0))),
        }
        context.set_saved_deadline(
            lifetime
                .deadline(context.now(), None)
                .ok_or(Failure::InvalidLifetime)?,
        );
        Ok(Tree::Done)
    }
}

fn restore_collection(
    context: &Context<'_>,
    key: &[u8],
    change: &CollectionChange<'_>,
) -> Result<(), Failure> {
    let (summary, body) = decode_head(change.head.0)
        .filter(|_| change.is_valid())
        .ok_or(Failure::Undecodable)?;
    let mut collection = context.create(key, summary.kind);
    let members = change
        .members
        .iter()
        .filter_map(|(part, value)| Some((*part, (*value)?)));
    for (part, value) in body.packed.into_iter().chain(members) {
        // The sweeper would not find a part of the family `ff`.
        if part.0[0] == 0xff {
            return Err(Failure::Undecodable);
        }
        collection.put(part.0, Bytes::copy_from_slice(value.0))?;
    }
    collection.length = summary.length;
    collection.set_meta(Bytes::copy_from_slice(body.meta.0));
    context.save(collection);
    Ok(())
}

fn dump(context: &Context<'_>, key: &[u8]) -> Outcome {
    let Some(record) = context.record(key)? else {
        return Ok(Tree::Nil);
    };
    let record = context.assembled(key, record)?;
    let mut writer = Writer::of_payload();
    context.spend(0, record.value.len())?;
    if record.is_collection {
        dump_collection(context, key, &record.value, &mut writer)?;
    } else {
        writer.begin(&Key::default(), 1, false);
        writer.add(Element::Item(record.value));
    }
    if writer.end() {
        Ok(Tree::Bulk(writer.finish().into()))
    } else {
        Err("ERR the key has another number of elements than its length states".into())
    }
}

fn dump_collection(context: &Context<'_>, key: &[u8], head: &Bytes, writer: &mut Writer) -> Result<(), Stop> {
    let mut reader = ElementReader::new(head).ok_or(Failure::Undecodable)?;
    let (kind, length, has_deadlines) = reader.describe();
    writer.begin(
        &Key {
            kind,
            ..Key::default()
        },
        length,
        has_deadlines,
    );
    if let Some((_, collection)) = context
        .open_any(key)?
        .filter(|(_, collection)| !collection.is_packed())
    {
        let families = (0..0xff).filter(|family| collection.extent(*family).is_some());
        for row in
            families.flat_map(|family| collection.iter(Interval::prefixed(&[family]), Direction::Forward))
        {
            let (part, value) = row?;
            if let Some(element) = reader.take_part(part, value) {
                writer.add(element);
            }
        }
    }
    reader
        .finish()
        .into_iter()
        .for_each(|element| writer.add(element));
    Ok(())
}
