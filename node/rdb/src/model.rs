//! Keys and their elements, independently of any encoding.

use bytes::Bytes;

/// The function that receives the contents of an input. It returns `false` to stop the reader.
pub type Visit<'v> = &'v mut dyn FnMut(Event) -> bool;

/// One step through the contents of an input.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// A key begins. Its elements follow, and then `End` or `Unsupported`.
    Begin(Key),
    /// The current key has this element.
    Element(Element),
    /// The current key is complete.
    End,
    /// The current key cannot be represented, so its elements must be discarded. The text names the kind of
    /// key in the plural, such as `keys of modules`.
    Unsupported(&'static str),
}

/// A key without its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Key {
    /// The number of the key's database.
    pub database: u16,
    /// The name of the key.
    pub name: Bytes,
    /// The time at which the key expires, in milliseconds since 1970.
    pub deadline: Option<u64>,
    /// The data type. It is `String` for a type that Flotilla lacks.
    pub kind: Kind,
}

/// A data type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// One `Element::Item`.
    #[default]
    String,
    /// A sequence of `Element::Item`.
    List,
    /// A set of `Element::Item`.
    Set,
    /// A set of `Element::Scored`.
    SortedSet,
    /// A set of `Element::Field`.
    Hash,
    /// A sequence of `Element::Entry`, then one `Element::Counters`, and then each `Element::Group`.
    Stream,
    /// One `Element::Cursor`, and then each `Element::Indexed`.
    Array,
}

impl Kind {
    /// All data types.
    pub const ALL: [Kind; 7] = [
        Kind::String,
        Kind::List,
        Kind::Set,
        Kind::SortedSet,
        Kind::Hash,
        Kind::Stream,
        Kind::Array,
    ];

    /// Returns the name that the command TYPE uses.
    pub fn name(self) -> &'static str {
        ["string", "list", "set", "zset", "hash", "stream", "array"][self as usize]
    }
}

/// The ID of a stream's entry: a time in milliseconds, and a sequence number.
pub type EntryId = (u64, u64);

/// A part of a value.
#[derive(Clone, Debug, PartialEq)]
pub enum Element {
    /// A string, an element of a list, or a member of a set.
    Item(Bytes),
    /// A member of a sorted set with its score, which is never NaN.
    Scored(Bytes, f64),
    /// A field of a hash with its value and its deadline.
    Field(Bytes, Bytes, Option<u64>),
    /// An entry of a stream with its fields, each of which its value follows.
    Entry(EntryId, Vec<Bytes>),
    /// The counters of a stream.
    Counters(StreamCounters),
    /// A consumer group of a stream.
    Group(Group),
    /// An element of an array with its index.
    Indexed(u64, Bytes),
    /// The index at which an array inserts next.
    Cursor(u64),
}

impl Element {
    /// Returns the total length of the element's strings, and the length of the longest one.
    pub fn sizes(&self) -> (usize, usize) {
        let add = |(total, longest): (usize, usize), string: &Bytes| {
            (total + string.len(), longest.max(string.len()))
        };
        match self {
            Element::Item(string) | Element::Scored(string, _) | Element::Indexed(_, string) => {
                add((0, 0), string)
            }
            Element::Field(name, value, _) => add(add((0, 0), name), value),
            Element::Entry(_, fields) => fields.iter().fold((0, 0), add),
            Element::Counters(_) | Element::Cursor(_) => (0, 0),
            // Each pending entry is stored with the name of its consumer.
            Element::Group(group) => {
                group
                    .consumers
                    .iter()
                    .fold(add((0, 0), &group.name), |(total, longest), consumer| {
                        add(
                            (total + consumer.pending.len() * consumer.name.len(), longest),
                            &consumer.name,
                        )
                    })
            }
        }
    }

    /// Returns the number of small items that the element consists of, which is a measure of the work for it.
    pub fn items(&self) -> usize {
        match self {
            Element::Entry(_, fields) => 1 + fields.len() / 2,
            Element::Group(group) => group
                .consumers
                .iter()
                .fold(1, |sum, consumer| sum + 1 + consumer.pending.len()),
            _ => 1,
        }
    }
}

/// The fields of a stream that do not follow from its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamCounters {
    /// The ID after which new entries are added.
    pub last: EntryId,
    /// The greatest ID that XDEL has deleted.
    pub max_deleted: EntryId,
    /// The number of entries that were ever added.
    pub added: u64,
}

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The name of the group.
    pub name: Bytes,
    /// The ID after which the group's new entries begin.
    pub last_delivered: EntryId,
    /// The number of entries that were ever added up to `last_delivered`, if it is known.
    pub entries_read: Option<u64>,
    /// The consumers.
    pub consumers: Vec<Consumer>,
}

/// A consumer of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// The name of the consumer.
    pub name: Bytes,
    /// The time at which the consumer was last seen, in milliseconds since 1970.
    pub seen: u64,
    /// The entries that the consumer has received and not acknowledged, in ascending order.
    pub pending: Vec<Delivery>,
}

/// A pending entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The ID of the entry.
    pub id: EntryId,
    /// The time of the last delivery, in milliseconds since 1970.
    pub time: u64,
    /// The number of deliveries.
    pub count: u64,
}
