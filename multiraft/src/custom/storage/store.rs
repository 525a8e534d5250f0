//! Defines [`Store`], the trait that a program implements to use its own database.

use crate::parts::Cause;

/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// One step of a [`Store::write`].
///
/// The enum is exhaustive on purpose, because every store must implement every step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Sets a key to a value, and replaces any earlier value.
    Put {
        /// The key to set.
        key: Vec<u8>,
        /// The new value.
        value: Vec<u8>,
    },
    /// Deletes a key. Does nothing if the key does not exist.
    Delete {
        /// The key to delete.
        key: Vec<u8>,
    },
    /// Deletes all keys in `[start, end)`.
    DeleteRange {
        /// The first key of the range.
        start: Vec<u8>,
        /// The first key after the range, which is greater than `start`.
        end: Vec<u8>,
    },
}

/// An ordered map of bytes with atomic, durable writes. Implement the methods with `async fn`.
///
/// * Keys are compared as strings of unsigned bytes. Keys and values are never empty. A key is at most 17
///   bytes long, or 10 bytes longer than the key of one of the program's rows.
/// * At most one `write` runs at a time. Reads may run on other threads meanwhile. They may or may not see
///   that write, but they must see every write that has returned.
/// * The store belongs to one node, and **must prevent two processes from using it at once**.
/// * Every error stops the node, so retry temporary failures inside the methods. A call that does not return
///   within a minute counts as an error.
///
/// The futures are polled on threads of the node, in the context of a Tokio runtime that the node owns. They
/// may block, and they may use Tokio's I/O and timers. A connection that was created on another runtime works
/// only while that runtime runs. `Builder::start` and dropping a `Node` block their thread. If it is the only
/// thread of that runtime, use `Builder::start_async` and `Node::shutdown` instead.
///
/// A future is dropped before it completes only after a fatal error. The store itself is dropped when the
/// node stops, or later if a hung call still blocks its thread.
pub trait Store: Send + Sync + 'static {
    /// Returns the value of `key`, or `None` if the key does not exist.
    ///
    /// # Errors
    ///
    /// Returns an error if the store cannot be read.
    fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Vec<u8>>, Cause>> + Send;

    /// Returns the first `limit` pairs with keys in `[start, end)`, in ascending order. Returns fewer only if
    /// the range has no more. `start` is less than `end`, and `limit` is between 1 and 1,024.
    ///
    /// # Errors
    ///
    /// Returns an error if the store cannot be read.
    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        limit: usize,
    ) -> impl Future<Output = Result<Vec<Pair>, Cause>> + Send;

    /// Applies `changes` in order, and returns when they survive a power failure. After a crash, the store
    /// must hold either all of the changes or none.
    ///
    /// # Errors
    ///
    /// Returns an error if the changes may not be durable. They must still be applied completely or not at
    /// all.
    fn write(&self, changes: Vec<Change>) -> impl Future<Output = Result<(), Cause>> + Send;
}
