//! The requests that read and change the stored libraries of functions.
//!
//! The libraries are an ordinary hash from their names to their sources. It lies in the last database of its tenant, which clients
//! cannot select and FLUSHALL spares. Ranges, feeds and backups therefore need no code for libraries.

use crate::answer::Answer;
use crate::command::Command;
use crate::encoding::Slice;
use crate::head::Summary;
use crate::keyspace::database::{self, TenantId};
use crate::query::Query;
use crate::query::fetch::Members;
use crate::record::Record;
use crate::types::elements::ElementReader;
use crate::types::hash::HashOperation;
use crate::{Direction, KeyCommand, Typed};
use bytes::Bytes;
use flotilla_rdb::Element;
use flotilla_rdb::functions::{DATABASE, KEY};

/// The maximum size of the code of one library, in bytes.
pub const LIBRARY_BYTES_MAX: usize = 1 << 20;
/// The maximum size of all libraries, in bytes. Every node keeps them in memory.
pub const LIBRARIES_BYTES_MAX: usize = 8 << 20;

/// Returns the stored key of the libraries of `tenant`. The other functions of this module take it as `key`.
pub fn stored_key(tenant: TenantId) -> Bytes {
    database::key(tenant.database(DATABASE), KEY).into_owned().into()
}

/// The name and the source of a library.
pub type StoredLibrary = (Bytes, Bytes);

/// The state of the libraries at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredLibraries {
    /// The version of their key, or `None` if there are no libraries.
    pub version: Option<u64>,
    /// The libraries, in no particular order.
    pub libraries: Vec<StoredLibrary>,
}

fn typed<'a>(key: &'a [u8], operation: HashOperation<'a>) -> Typed<'a> {
    Typed {
        keys: vec![Slice(key)],
        seed: 0,
        operation: operation.into(),
        orders_whole_names: false,
    }
}

/// Returns the command that adds or replaces `libraries`, of which there must be at least one.
pub fn store<'a>(key: &'a [u8], libraries: &'a [StoredLibrary]) -> Command<'a> {
    let fields = libraries
        .iter()
        .map(|(name, source)| (Slice(name), Slice(source)));
    Command::Typed(typed(key, HashOperation::Set(fields.collect())))
}

/// Returns the command that deletes the library `name`. It answers with the number of deleted libraries.
pub fn delete<'a>(key: &'a [u8], name: &'a [u8]) -> Command<'a> {
    Command::Typed(typed(key, HashOperation::Delete(vec![Slice(name)])))
}

/// Returns the command that deletes all libraries.
pub fn delete_all(key: &[u8]) -> Command<'_> {
    let keys = vec![Slice(key)];
    Command::Key(KeyCommand::Delete { keys })
}

/// Returns the query that answers with a map of all libraries. Only a program can be sure to have the budget for it.
pub fn all(key: &[u8]) -> Query<'_> {
    Query::Typed(typed(key, HashOperation::GetAll))
}

/// Reads the libraries in pages, without reserving their key. Returns `None` if they still have the version `known`.
///
/// # Errors
///
/// Returns the first error of `send`, which returns the answer of the range to a query.
pub fn read_if_changed<E>(
    key: &[u8],
    known: Option<u64>,
    mut send: impl FnMut(&Query<'_>) -> Result<Answer, E>,
) -> Result<Option<StoredLibraries>, E> {
    let head_query = Query::Heads {
        keys: vec![Slice(key)],
        reservation: None,
    };
    loop {
        let head = match send(&head_query)? {
            Answer::Values(rows) => rows.into_iter().next().flatten().and_then(Record::decode),
            _ => None,
        };
        let version = head.as_ref().map(|head| head.version);
        if version == known {
            return Ok(None);
        }
        let libraries = match &head {
            Some(head) => read_fields(key, head, &mut send)?,
            None => Some(Vec::new()),
        };
        if let Some(libraries) = libraries {
            return Ok(Some(StoredLibraries { version, libraries }));
        }
    }
}

/// Returns the fields of the hash with this `head`, or `None` if it has changed meanwhile.
fn read_fields<E>(
    key: &[u8],
    head: &Record,
    send: &mut impl FnMut(&Query<'_>) -> Result<Answer, E>,
) -> Result<Option<Vec<StoredLibrary>>, E> {
    let Some((summary, mut reader)) = Summary::of(head).zip(ElementReader::new(&head.value)) else {
        return Ok(Some(Vec::new()));
    };
    let mut elements = Vec::new();
    let mut next = (!summary.is_packed()).then(Vec::new);
    while let Some(start) = next {
        let members = Members {
            key: Slice(key),
            version: head.version,
            start: Slice(&start),
            // No part begins with this byte.
            end: Slice(&[0xff]),
            direction: Direction::Forward,
            count: u32::MAX,
            holder: None,
        };
        let Answer::Page(page) = send(&Query::Members(members))? else {
            return Ok(None);
        };
        next = page.next.map(|last| [&last[..], &[0]].concat());
        let rows = page.rows.into_iter();
        elements.extend(rows.filter_map(|(part, value)| reader.take(part, value?)));
    }
    elements.extend(reader.finish());
    let field = |element| match element {
        Element::Field(name, source, _) => Some((name, source)),
        _ => None,
    };
    Ok(Some(elements.into_iter().filter_map(field).collect()))
}
