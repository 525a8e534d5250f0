//! The limits of the state machine, and the relations between them.
//!
//! A limit that affects how a command is applied is part of the deterministic behaviour, so changing it
//! requires a new command format.

/// The maximum size of a value in one row, in bytes, even if a command specifies a higher limit.
pub const VALUE_BYTES_MAX: u64 = 16 << 20;
/// The maximum length of a string, and of a value of a hash or a list, in bytes. It is the limit of Redis.
pub const STRING_BYTES_MAX: u64 = 512 << 20;
/// The length up to which a request reads or writes a value at once, in bytes. A longer one needs a program, and is
/// always stored in pieces.
pub const WHOLE_BYTES_MAX: usize = 8 << 20;
/// The usual size of a piece of a long value of a hash or a list, in bytes. No command changes a part of such a value, and
/// one entry must delete all its pieces, so they are larger than those of a string.
pub const VALUE_PIECE_BYTES: usize = 64 << 10;
/// The length up to which a string stays whole when a part of it is written, in bytes.
pub const EDITED_BYTES_MAX: usize = 16 << 10;
/// The length up to which a string stays whole when its deadline is renewed, in bytes.
pub const RENEWED_BYTES_MAX: usize = 64 << 10;
/// The size of a piece of a string, in bytes.
pub const PIECE_BYTES: usize = 4 << 10;
/// The maximum number of expired keys that are deleted in one pass. Every applied entry makes such a pass
/// before its command runs.
pub const PURGE_KEYS_MAX: usize = 64;
/// The maximum number of expired keys that one `Command::CleanUp` deletes, after the pass of its entry.
pub const CLEANED_KEYS_MAX: usize = 16 * PURGE_KEYS_MAX;
/// The number of keys that one empty `StringCommand::Batch` counts. After a split or a merge, the node
/// proposes such batches until the range has recounted all its keys.
pub const COUNTED_KEYS_MAX: usize = 1024;
/// The interval at which expired answers to `Command::Once` are cleaned up. One such command in this many
/// examines some stored answers, and deletes the expired ones.
pub const SWEEP_EVERY: u64 = 32;
/// The number of stored answers to `Command::Once` that one cleanup pass examines. It must exceed the number
/// of answers that are added between two passes (`SWEEP_EVERY`), or the answers would accumulate without
/// limit.
pub const SWEPT_MAX: usize = 128;
/// The longest time for which the answer to a `Command::Once` is stored, in milliseconds.
pub const ANSWER_KEPT_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// The least time for which an absent key keeps the version that `Command::Watch` has returned, in milliseconds.
pub const ABSENCE_KEPT_MS: u64 = 15 * 60 * 1000;
/// The size of the earlier changes, in bytes, above which the joined commands of a pipeline fail with `TooMuch` as a
/// program or a transaction across ranges. Their gateway then sends fewer at once.
pub const EARLIER_CHANGES_BYTES_MAX: usize = 1 << 20;
/// The size of the longest answer that every slot of a gateway's window can hold, and may keep while it is unused.
pub const SLOT_ANSWER_BYTES: usize = 1024;
/// The size of the longest answer that the first 16 slots of a window can hold. The limit falls for later slots, so that a
/// whole window takes at most 9 MiB.
pub const SLOT_ANSWER_BYTES_MAX: usize = 64 << 10;
/// The least time for which a slot is kept, in milliseconds. It applies if the range's clock is ahead of the gateway's.
pub const SLOT_KEPT_MS_MIN: u64 = 1000;
/// The maximum number of slots that one split copies to all its children together. A slot counts once more for each
/// `SLOT_ANSWER_BYTES` of its size.
pub const INHERITED_SLOTS_MAX: usize = 16 << 10;
/// The maximum number of keys that one `KeyCommand::Flush` deletes. Its answer reports how many remain.
pub const FLUSH_KEYS_MAX: usize = 4096;
/// The total size of the names of the keys that a flush deletes one by one in a range, in bytes. Deletions take disk
/// space at first, and the store reserves almost none for so short an entry.
pub const FLUSH_KEY_BYTES_MAX: usize = 128 << 10;
/// The number of flushes whose points a range with feeds keeps.
pub const FLUSH_POINTS_MAX: usize = 32;
/// The maximum number of keys that one `Query::Scan` examines, whether they match or not.
pub const SCAN_EXAMINED_MAX: u32 = 4096;
/// The maximum number of keys that one `Query::Census` lists, or counts on either side of a database's border.
pub const CENSUS_KEYS_MAX: u32 = 32 << 10;
/// The number of row bytes at which such a list or count stops early.
pub const CENSUS_BYTES_MAX: usize = 8 << 20;
/// The maximum number of spans that one `Query::Census` divides.
pub const DIVIDED_SPANS_MAX: usize = 8;
/// The size of keys and values, in bytes, at which a page of a scan is full.
pub const SCAN_BYTES_MAX: usize = 1 << 20;
/// The size of the answers, in bytes, after which a batch of reads leaves its remaining reads unanswered.
pub const READ_BATCH_BYTES_SOFT: usize = 1 << 20;
/// The maximum number of row bytes that one multi-key read examines, not counting the last row.
///
/// This limits the delay for the range's other requests to milliseconds. The caller continues with another
/// read. Values that the read does not request are not examined.
pub const LOOKED_BYTES_MAX: usize = 4 << 20;
/// The maximum number of keys that one `MultiGet` examines.
pub const LOOKED_KEYS_MAX: usize = 2048;
/// The size of the returned values, in bytes, at which a `MultiGet` stops.
pub const LOOK_BYTES_MAX: usize = 1 << 20;
/// The maximum number of keys in a `Query::GetMany`, `Exists` or `Versions`, which cannot return a partial
/// answer.
pub const KEYS_AT_ONCE_MAX: usize = 64 << 10;
/// The maximum size of the values in one answer to `Query::GetMany`, in bytes. It is slightly below the 16
/// MiB that a node accepts in a response from another node.
pub const GET_AT_ONCE_BYTES_MAX: usize = 31 << 19;
/// The maximum size in bytes of the values that a `Query::GetMany` returns within a transaction, and of the
/// answers of all steps together.
pub const GET_MANY_BYTES_MAX: usize = 32 << 20;
/// The `bytes_max` of a `Command::Exec` that joins the independent commands of a pipeline.
pub const JOINED_ANSWER_BYTES_MAX: usize = 4 << 20;
/// The maximum number of row bytes that the steps of one `Command::Exec` may read and write. Above it, the
/// command changes nothing. The limit exists because every replica applies the command without interruption.
pub const EXEC_ROWS_BYTES_MAX: usize = 64 << 20;
/// The maximum number of distinct keys of a transaction across ranges.
pub const TRANSACTION_KEYS_MAX: usize = 128 << 10;

/// The maximum number of keys in one entry of a transaction. A worker applies an entry without interruption, and
/// reads from the disk if its rows do not fit into the cache. Larger entries could then cause elections.
pub const PARTICIPANT_KEYS_MAX: usize = 1024;

/// The maximum number of ranges that one transaction may lock.
pub const TRANSACTION_RANGES_MAX: usize = 256;

/// The maximum number of value bytes that BITOP reads. Processing them takes a few milliseconds on every
/// replica.
pub const COMBINE_BYTES_MAX: usize = 16 << 20;
/// The fixed number of bytes that each step of a transaction is charged against [`EXEC_ROWS_BYTES_MAX`], in
/// addition to its rows.
pub const STEP_BYTES: usize = 256;
/// The maximum size of the table of LCS, which has about one bit for each pair of bytes of its two values.
pub const LCS_TABLE_BYTES_MAX: usize = 32 << 20;

/// The maximum length in bytes of the text of a floating-point number.
pub const FLOAT_TEXT_MAX: usize = 512;
/// The latest possible deadline in milliseconds since 1970, chosen to fit in a signed 64-bit reply.
pub const DEADLINE_MAX: u64 = i64::MAX as u64;
/// The maximum number of feeds that can be added to one range.
pub const FEEDS_MAX: usize = 32;
/// The size in bytes beyond which the row with a range's feeds and fences cannot grow, except by a merge.
pub const SPANS_BYTES_MAX: usize = 1 << 20;
/// The number of segments from which a merge joins all those that differ only in their floors.
pub const FLOORS_MAX: usize = 256;
/// The step by which a range's version advances when its history is invalidated. It exceeds the number of
/// changes that a recovery can lose, so no position from before is mistaken for a later one.
pub const INVALIDATION_STEP: u64 = 1 << 32;
/// The number of changes that one upkeep entry deletes from a history, or adds to its index.
pub const HISTORY_STEP_ROWS: usize = 4096;
/// The least time by which a change may outlive its feed's limit, in milliseconds.
pub const TRIM_SLACK_MS_MIN: u64 = 1000;
/// The time after a merge for which a history may have twice its size, in milliseconds.
pub const MERGE_GRACE_MS: u64 = 5 * 60 * 1000;
/// The size of a history above which its range cannot be merged into its neighbour.
pub const MERGED_HISTORY_BYTES_MAX: u64 = 16 << 20;
/// The maximum number of positions in one read of changes.
pub const POSITIONS_MAX: usize = 256;
/// The maximum number of changes that one read returns.
pub const PAGE_CHANGES_MAX: usize = 1024;
/// The number of changes after which a read stops, whether it has returned them or not.
pub const EXAMINED_CHANGES_MAX: usize = 4096;
/// The maximum number of keys that one entry of a restore writes.
pub const LOADED_KEYS_MAX: usize = 1024;
/// The time after which a purge looks again at an expired key that it had to keep because it was mirrored, in
/// milliseconds.
pub const POSTPONED_EXPIRY_MS: u64 = 10_000;

/// The maximum number of member rows that one entry of a restore or an import writes.
pub const LOADED_MEMBERS_MAX: usize = 4096;
/// The highest value to which a restore may raise a range's version counter. Versions must fit a signed 64-bit
/// reply.
pub const VERSION_MIN_MAX: u64 = 1 << 62;

/// The number of parts up to which a collection is packed into its head.
pub const PACKED_PARTS_MAX: usize = 128;
/// The total size of parts and values, in bytes, up to which a collection is packed into its head.
pub const PACKED_BYTES_MAX: usize = 2000;
/// The number of fields up to which a hash keeps the order of their insertion.
pub const ORDERED_FIELDS_MAX: usize = 128;
/// The number of members in a new leaf of a sorted set's index. A leaf is divided when it has more than twice
/// as many.
pub const LEAF_MEMBERS: u64 = 128;

/// The approximate size in bytes above which a node of a sorted set's index is divided.
pub const INDEX_NODE_BYTES: usize = 512;

/// The number of leaves that one entry adds to an index that is being built.
pub const BUILT_LEAVES_MAX: u64 = 64;

/// The number of parts that are passed without their values for the price of accessing one.
pub const PASSED_PER_PART: usize = 8;
/// The number of bytes of long names or of strings that are passed for the price of one byte of an element.
pub const SKIMMED_PER_BYTE: usize = 16;

/// The number of members up to which a set of integers is listed in ascending order.
pub const ORDERED_INTEGERS_MAX: usize = 512;
/// The number of additional members that a random choice from a large collection reads, to make it more uniform.
pub const SAMPLE_SPARE_MEMBERS: usize = 32;
/// The number of members of a set that an intersection or a difference scans in order to save one lookup.
pub const SCANNED_PER_LOOKUP_MAX: u64 = 4;
/// The maximum length of a part of a collection in bytes.
pub const PART_BYTES_MAX: usize = 1024;
/// The highest size or length that the head of a collection may state. It keeps a range's counters from overflowing.
pub const MEMBER_BYTES_MAX: u64 = 1 << 44;
/// The number of parts of collections that a short read or log entry may access.
pub const BUDGET_PARTS: usize = 2048;
/// The number of parts that a read or a log entry of any size may access.
pub const BUDGET_PARTS_MAX: usize = 16 << 10;
/// The number of bytes of collections that a short read or log entry may process.
pub const BUDGET_BYTES: usize = 1 << 20;
/// The number of parts that one command of a program may access.
pub const PROGRAM_BUDGET_PARTS: usize = 4 << 20;
/// The number of rows that one batch of programs may change without staging them. The range's other requests
/// wait while it installs them.
pub const PROGRAM_CHANGED_ROWS_MAX: usize = 256 << 10;
/// The size of the rows that one batch of programs may change without staging them, in bytes. They must fit
/// into one log entry.
pub const PROGRAM_CHANGED_BYTES_MAX: usize = 15 << 20;
/// The number of elements from which a clean-up hides them instead of deleting their rows.
pub const HIDDEN_ELEMENTS_MIN: u64 = 16 << 10;
/// The estimated size of the removed rows from which a clean-up hides fewer elements too, in bytes.
pub const HIDDEN_BYTES_MIN: u64 = 8 << 20;
/// The number of members from which a clean-up of a sorted set above `HIDDEN_BYTES_MIN` hides them. The rows of
/// their names are scattered, so a program would need a round trip for each.
pub const HIDDEN_MEMBERS_MIN: u64 = 512;
/// The maximum number of hidden intervals of one collection.
pub const HIDDEN_INTERVALS_MAX: usize = 32;
/// The size up to which the rest of a sorted set is copied after a large clean-up, in bytes.
pub const REWRITTEN_BYTES_MAX: usize = 1 << 20;
/// The number of elements or fields that one entry reaps.
pub const REAPED_ELEMENTS_MAX: usize = 1024;
/// The size of the reaped elements at which that entry stops early, in bytes.
pub const REAPED_BYTES_SOFT: usize = 1 << 20;
/// The number of due collections that one `Command::FindDue` examines.
pub const DUE_COLLECTIONS_MAX: usize = 2048;
/// The number of small hashes that one entry reaps.
pub const REAPED_HASHES_MAX: usize = 64;
/// The number of hidden elements, and also of fields, for which one `Command::FindDue` returns entries.
pub const DUE_ELEMENTS_SOFT: usize = 8 * REAPED_ELEMENTS_MAX;
/// The number of rows from which a copy of a collection is staged. It leaves room in the entry for other
/// changes.
pub const STAGED_ROWS_MIN: u64 = PROGRAM_CHANGED_ROWS_MAX as u64 - 1024;
/// The size from which a copy of a collection is staged, in bytes.
pub const STAGED_BYTES_MIN: u64 = 14 << 20;
/// The time for which staged rows are kept after their last piece, in milliseconds.
pub const STAGED_KEPT_MS: u32 = 120_000;
/// The time beyond which a promise to keep staged rows must stem from a clock that was repaired since, in
/// milliseconds.
pub const STAGED_KEPT_MS_MAX: u64 = 30 * STAGED_KEPT_MS as u64;
/// The size up to which feeds record a staged collection of an import, in bytes. Every replica holds that much
/// in memory until its next checkpoint.
pub const RECORDED_BYTES_MAX: u64 = 32 << 20;
/// The size of the member rows in one recorded change of such a collection. Only a single row may exceed it.
pub const RECORDED_PIECE_BYTES_MAX: u64 = 512 << 10;
/// The latest deadline that a command may give to a field of a hash. It is the limit of Redis.
pub const FIELD_DEADLINE_MAX: u64 = (1 << 46) - 1;

/// The number of bytes that one command of a program may process.
pub const PROGRAM_BUDGET_BYTES: usize = 128 << 20;
/// The number of entries whose multiples the approximate trimming of a stream deletes. It is the default size of a
/// stream's nodes in Redis.
pub const STREAM_TRIM_STEP: u64 = 100;
/// The size in bytes that lowers that number for large entries. It is the default limit of those nodes.
pub const STREAM_TRIM_STEP_BYTES: u64 = 4096;
/// The number of parts in the first and in the largest page that a program fetches from one collection. A leader
/// reads the largest in about a millisecond.
pub const FETCHED_PARTS: (u32, u32) = (8, 2048);
/// The approximate size of the page that a program fetches for one member of a very large collection, in
/// bytes.
pub const LOOKUP_PAGE_BYTES: u64 = 32 << 10;
/// The number of member rows of deleted collections that one upkeep entry deletes.
pub const SWEPT_MEMBERS_MAX: usize = 4096;

const _: () = assert!(PURGE_KEYS_MAX > 0 && FLUSH_KEYS_MAX > PURGE_KEYS_MAX);
const _: () =
    assert!(SCAN_BYTES_MAX as u64 <= VALUE_BYTES_MAX && VALUE_BYTES_MAX <= GET_MANY_BYTES_MAX as u64);
const _: () = assert!(LOOK_BYTES_MAX <= LOOKED_BYTES_MAX && LOOKED_BYTES_MAX < GET_AT_ONCE_BYTES_MAX);
const _: () = assert!(LOOKED_KEYS_MAX < KEYS_AT_ONCE_MAX);
const _: () = assert!(SWEPT_MAX as u64 >= 2 * SWEEP_EVERY);
