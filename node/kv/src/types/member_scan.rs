//! The request for one page of the fields of a hash or the members of a set.

use crate::collection::named::Member;
use crate::collection::{Collection, Stop};
use crate::encoding::Slice;
use crate::tree::Tree;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The arguments of HSCAN or SSCAN. New variants must be appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberScan<'a> {
    /// A request for one page.
    Page {
        /// The cursor that the previous page returned, or 0 for the first page.
        cursor: u64,
        /// The glob pattern that the returned names must match.
        #[serde(borrow)]
        pattern: Option<Slice<'a>>,
        /// The approximate number of members to examine.
        count: u64,
    },
    /// The error for invalid options. As in Redis, it is the answer only if the collection exists.
    Invalid(Slice<'a>),
}

impl MemberScan<'_> {
    /// Answers with the next cursor, and with the items that `list` makes of the matching members.
    pub(super) fn run(
        &self,
        collection: &Collection<'_>,
        list: impl FnOnce(Vec<Member>) -> Result<Vec<Tree>, Stop>,
    ) -> Result<Tree, Stop> {
        let (next, members) = match *self {
            _ if !collection.exists() => (0, Vec::new()),
            Self::Invalid(error) => return Err(Stop::Error(Bytes::copy_from_slice(error.0))),
            Self::Page {
                cursor,
                pattern,
                count,
            } => collection.scan_named(cursor, pattern, count)?,
        };
        Ok(Tree::Array(vec![
            Tree::Bulk(next.to_string().into()),
            Tree::Array(list(members)?),
        ]))
    }
}
