//! Lets redb delete rows that fill a whole leaf, without reading those leaves from the disk.
//!
//! redb reads every leaf from which it deletes a row, and so does `delete_table`. Nearly all data lies in rows that
//! fill one leaf each, so freeing 250 GB would read 250 GB. But redb needs only the leaf's header and its key,
//! and both can be derived from the branch above it. While a thread deletes such rows, the backend therefore
//! answers its reads of their leaves with **stand-ins**, in which the value consists of zeros.
//!
//! A stand-in differs from the stored leaf only in a value that nothing reads again:
//!
//! * The leaves are looked up in the last durable commit, through branches whose checksums are verified. redb
//!   overwrites no page of that commit before the next durable one, which the caller prevents by holding the
//!   write lock.
//! * The commit holds the row, and the row is as large as the leaf to which the branch points. So that leaf
//!   holds no other row.
//! * redb never merges such a leaf with a neighbour, and keeps the checksum of a leaf that it does not rewrite.
//!   So no byte of a stand-in is written.
//! * The transaction deletes the row, or the store fails. A stand-in may stay in redb's cache for older read
//!   transactions, which do not ask for the row either. redb drops it from there before it reuses the page.
//!
//! The stored pages do not change, so the scrubber and a recovery see the real leaves.

use super::pages::{Commit, LEAF, Node, PageRef, ReadAt, Tree, array};
use crate::format::codec::Malformed;
use std::cell::RefCell;
use std::collections::BTreeMap;

const LEAF_BYTES: usize = 16 << 10;

/// The length of a value that exactly fills a leaf of 16 KiB, together with the leaf's header and a key of 8 bytes.
pub(crate) const FULL_VALUE_BYTES: usize = LEAF_BYTES - 16;

thread_local! {
    /// The leaves for which this thread gets stand-ins.
    static CURRENT: RefCell<DeadLeaves> = RefCell::default();
}

/// The offsets in the state file of leaves that are about to be deleted, each with the key of its only row.
#[derive(Debug, Default)]
pub(crate) struct DeadLeaves(BTreeMap<u64, u64>);

impl DeadLeaves {
    /// Runs `delete`, which must delete the rows of all these leaves, and gives it stand-ins for them.
    pub(crate) fn skip_during<T>(self, delete: impl FnOnce() -> T) -> T {
        struct Reset;
        impl Drop for Reset {
            fn drop(&mut self) {
                CURRENT.set(DeadLeaves::default());
            }
        }
        CURRENT.set(self);
        let _reset = Reset;
        delete()
    }
}

/// Fills `out` with a stand-in, if this thread is deleting the leaf at `offset`. Returns whether it did.
pub(super) fn fill_stand_in(offset: u64, out: &mut [u8]) -> bool {
    let key = CURRENT.with_borrow(|leaves| leaves.0.get(&offset).copied());
    let Some(key) = key.filter(|_| out.len() == LEAF_BYTES) else {
        return false;
    };
    // A leaf consists of its type, its number of rows, the end of each value, the keys and the values.
    out.fill(0);
    out[0] = LEAF;
    out[2..4].copy_from_slice(&1_u16.to_le_bytes());
    out[4..8].copy_from_slice(&(LEAF_BYTES as u32).to_le_bytes());
    out[8..16].copy_from_slice(&key.to_be_bytes());
    true
}

/// A leaf, and the keys whose search ends in it.
type LeafKeys<'k> = (PageRef, &'k [u64]);

/// These functions search a `tree` whose keys are big-endian numbers of eight bytes. Their `keys` must ascend.
impl Commit {
    /// Returns those of `keys` that `tree` holds, in any order.
    pub(crate) fn existing_keys<E: From<Malformed>>(
        &self,
        tree: Tree,
        keys: &[u64],
        read: &ReadAt<'_, E>,
    ) -> Result<Vec<u64>, E> {
        let mut existing = Vec::new();
        for (leaf, keys) in self.leaves_of(tree, keys, read)? {
            let (bytes, Node::Leaf(rows)) = self.node(leaf, tree.widths, read)? else {
                continue;
            };
            for (key, _) in rows {
                let key = u64::from_be_bytes(array(&bytes[key], 0)?);
                if keys.binary_search(&key).is_ok() {
                    existing.push(key);
                }
            }
        }
        Ok(existing)
    }

    /// Returns the leaves that hold nothing but the row of one of `keys`, without reading them. `tree` must hold
    /// all `keys`, each with a value of [`FULL_VALUE_BYTES`].
    pub(crate) fn leaves_filled_by<E: From<Malformed>>(
        &self,
        tree: Tree,
        keys: &[u64],
        read: &ReadAt<'_, E>,
    ) -> Result<DeadLeaves, E> {
        let mut leaves = BTreeMap::new();
        for (leaf, keys) in self.leaves_of(tree, keys, read)? {
            let place = self.place(leaf)?;
            if let [key] = keys
                && place.end - place.start == LEAF_BYTES as u64
            {
                leaves.insert(place.start, *key);
            }
        }
        Ok(DeadLeaves(leaves))
    }

    /// Returns the leaves in which `keys` belong. A page of [`LEAF_BYTES`] or more is a leaf and is not read,
    /// because redb splits a branch with such short keys at a quarter of that size.
    fn leaves_of<'k, E: From<Malformed>>(
        &self,
        tree: Tree,
        keys: &'k [u64],
        read: &ReadAt<'_, E>,
    ) -> Result<Vec<LeafKeys<'k>>, E> {
        let mut leaves = Vec::new();
        let mut pages = Vec::from_iter(tree.root.map(|root| (root, keys)));
        while let Some((page, mut keys)) = pages.pop() {
            let place = self.place(page)?;
            if place.end - place.start < LEAF_BYTES as u64
                && let (bytes, Node::Branch(children)) = self.node(page, tree.widths, read)?
            {
                for (child, last) in children {
                    let last = last.map_or(Ok([0xff; 8]), |key| array(&bytes[key], 0))?;
                    let count = keys.partition_point(|key| *key <= u64::from_be_bytes(last));
                    let (inside, later) = keys.split_at(count);
                    if !inside.is_empty() {
                        pages.push((child, inside));
                    }
                    keys = later;
                }
            } else {
                leaves.push((page, keys));
            }
        }
        Ok(leaves)
    }
}
