//! The numbers that the format assigns.

/// The version that Valkey 9 writes.
pub(crate) const VALKEY_VERSION: u16 = 80;

/// The first version whose files end with a checksum.
pub(crate) const CHECKSUM_VERSION: u16 = 5;

// The first byte of a key, which names the type and the encoding of its value.
pub(crate) const STRING: u8 = 0;
pub(crate) const LIST: u8 = 1;
pub(crate) const SET: u8 = 2;
pub(crate) const SORTED_SET_TEXT: u8 = 3;
pub(crate) const HASH: u8 = 4;
pub(crate) const SORTED_SET: u8 = 5;
pub(crate) const MODULE: u8 = 7;
pub(crate) const HASH_ZIPMAP: u8 = 9;
pub(crate) const LIST_ZIPLIST: u8 = 10;
pub(crate) const SET_INTEGERS: u8 = 11;
pub(crate) const SORTED_SET_ZIPLIST: u8 = 12;
pub(crate) const HASH_ZIPLIST: u8 = 13;
pub(crate) const LIST_ZIPLISTS: u8 = 14;
pub(crate) const STREAM: u8 = 15;
pub(crate) const HASH_LISTPACK: u8 = 16;
pub(crate) const SORTED_SET_LISTPACK: u8 = 17;
pub(crate) const LIST_LISTPACKS: u8 = 18;
pub(crate) const STREAM_WITH_COUNTERS: u8 = 19;
pub(crate) const SET_LISTPACK: u8 = 20;
pub(crate) const STREAM_WITH_ACTIVITY: u8 = 21;
pub(crate) const VALKEY_HASH_EXPIRING: u8 = 22;
pub(crate) const HASH_EXPIRING: u8 = 24;
pub(crate) const HASH_EXPIRING_LISTPACK: u8 = 25;
pub(crate) const STREAM_WITH_PRODUCERS: u8 = 26;
pub(crate) const STREAM_WITH_RELEASED: u8 = 27;
pub(crate) const ARRAY: u8 = 28;

// The first byte of any other record.
pub(crate) const KEY_METADATA: u8 = 243;
pub(crate) const VALKEY_SLOT_IMPORT: u8 = 243;
pub(crate) const SLOT_SIZES: u8 = 244;
pub(crate) const FUNCTIONS: u8 = 245;
pub(crate) const MODULE_DATA: u8 = 247;
pub(crate) const IDLE_TIME: u8 = 248;
pub(crate) const FREQUENCY: u8 = 249;
pub(crate) const PROPERTY: u8 = 250;
pub(crate) const DATABASE_SIZES: u8 = 251;
pub(crate) const DEADLINE_MS: u8 = 252;
pub(crate) const DEADLINE_SECONDS: u8 = 253;
pub(crate) const DATABASE: u8 = 254;
pub(crate) const END: u8 = 255;

// The flags of a stream's entry.
pub(crate) const IS_DELETED: i64 = 1;
pub(crate) const HAS_COMMON_FIELDS: i64 = 2;
