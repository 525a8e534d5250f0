//! The JSON form of a collection's elements, which is the field `value` of its lines.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flotilla_kv::limits::WHOLE_BYTES_MAX;
use flotilla_kv::types::array::INDEX_MAX;
use flotilla_rdb::{Consumer, Delivery, Element, EntryId, Group, Kind, StreamCounters};
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use std::fmt;
use std::marker::PhantomData;

/// The earliest deadline that is accepted, which is in 1973. A smaller number is a time in seconds or a time
/// to live, and its key would otherwise be dropped as expired.
pub(super) const DEADLINE_MIN: u64 = 100_000_000_000;

/// Appends the JSON value for some `elements` of a collection of the type `kind` to `out`.
pub(super) fn write(kind: Kind, elements: Vec<Element>, out: &mut Vec<u8>) {
    let mut items = Vec::new();
    let mut scores = Vec::new();
    let mut fields = Vec::new();
    let mut stream = StreamJson::default();
    let mut array = ArrayJson {
        elements: Pairs(Vec::new()),
        next_index: None,
    };
    for element in elements {
        match element {
            Element::Item(item) => items.push(Text(item)),
            Element::Scored(name, score) => scores.push((Text(name), Score(score))),
            Element::Field(name, value, deadline) => {
                fields.push((Text(name), FieldValue(Text(value), deadline)))
            }
            Element::Entry(id, fields) => stream.entries.push(EntryJson {
                id: IdText(id),
                fields: fields.into_iter().map(Text).collect(),
            }),
            Element::Counters(counters) => {
                stream.last_id = Some(IdText(counters.last));
                stream.max_deleted_id = Some(IdText(counters.max_deleted));
                stream.entries_added = Some(Count(counters.added));
            }
            Element::Group(group) => stream.groups.push(group.into()),
            Element::Indexed(index, value) => array
                .elements
                .0
                .push((Text(index.to_string().into()), Text(value))),
            Element::Cursor(cursor) => array.next_index = Some(Count(cursor)),
        }
    }
    let written = match kind {
        Kind::String | Kind::List | Kind::Set => serde_json::to_writer(out, &items),
        Kind::SortedSet => serde_json::to_writer(out, &Pairs(scores)),
        Kind::Hash => serde_json::to_writer(out, &Pairs(fields)),
        Kind::Stream => serde_json::to_writer(out, &stream),
        Kind::Array => serde_json::to_writer(out, &array),
    };
    written.expect("a vector accepts all bytes");
}

/// Returns the elements in a `line` of a collection of the type `kind`.
pub(super) fn read(kind: Kind, line: &str) -> serde_json::Result<Vec<Element>> {
    #[derive(Deserialize)]
    struct WithValue<T> {
        value: T,
    }
    fn value<'de, T: Deserialize<'de>>(line: &'de str) -> serde_json::Result<T> {
        serde_json::from_str(line).map(|WithValue { value }| value)
    }
    Ok(match kind {
        Kind::String | Kind::List | Kind::Set => value::<Vec<Text>>(line)?
            .into_iter()
            .map(|item| Element::Item(item.0))
            .collect(),
        Kind::SortedSet => value::<Pairs<Score>>(line)?
            .0
            .into_iter()
            .map(|(name, score)| Element::Scored(name.0, score.0))
            .collect(),
        Kind::Hash => value::<Pairs<FieldValue>>(line)?
            .0
            .into_iter()
            .map(|(name, FieldValue(value, deadline))| Element::Field(name.0, value.0, deadline))
            .collect(),
        Kind::Stream => value::<StreamJson>(line)?.into_elements(),
        Kind::Array => value::<ArrayJson>(line)?.into_elements()?,
    })
}

/// Bytes, which are a string if they are UTF-8, and otherwise `{"base64":TEXT}`. A long value is never a string,
/// because its escapes could exceed the limit of a line.
struct Text(Bytes);

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match str::from_utf8(&self.0) {
            Ok(text) if text.len() <= WHOLE_BYTES_MAX => serializer.serialize_str(text),
            _ => serializer.collect_map([("base64", STANDARD.encode(&self.0))]),
        }
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Text, D::Error> {
        let bytes = match Value::deserialize(deserializer)? {
            Value::String(text) => Some(text.into()),
            other => other["base64"]
                .as_str()
                .and_then(|text| STANDARD.decode(text).ok())
                .map(Bytes::from),
        };
        bytes
            .map(Text)
            .ok_or_else(|| D::Error::custom(r#"expected a string in quotes or {"base64":TEXT}"#))
    }
}

/// The value of a hash's field, which is a [`Text`] or `{"value":TEXT,"deadline":TIME}`.
struct FieldValue(Text, Option<u64>);

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExpiringJson<T> {
    value: T,
    deadline: Count,
}

impl Serialize for FieldValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            FieldValue(value, None) => value.serialize(serializer),
            FieldValue(value, Some(deadline)) => ExpiringJson {
                value,
                deadline: Count(DEADLINE_MIN.max(*deadline)),
            }
            .serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for FieldValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<FieldValue, D::Error> {
        let json = Value::deserialize(deserializer)?;
        if json.get("value").or(json.get("deadline")).is_none() {
            return Ok(FieldValue(
                Text::deserialize(json).map_err(D::Error::custom)?,
                None,
            ));
        }
        match ExpiringJson::deserialize(json).map_err(D::Error::custom)? {
            ExpiringJson {
                value,
                deadline: Count(deadline @ DEADLINE_MIN..),
            } => Ok(FieldValue(value, Some(deadline))),
            _ => Err(D::Error::custom(
                "the `deadline` of a field must be a time in milliseconds since 1970",
            )),
        }
    }
}

/// The largest integer up to which a floating-point number is exact.
const EXACT_FLOAT_MAX: f64 = (1u64 << 53) as f64;

/// Returns a non-negative integer, which may be written as `7.0`.
pub(super) fn integer_of(value: &Value) -> Option<u64> {
    let is_exact = |float: &f64| float.fract() == 0.0 && (0.0..=EXACT_FLOAT_MAX).contains(float);
    value
        .as_u64()
        .or_else(|| value.as_f64().filter(is_exact).map(|float| float as u64))
}

/// A non-negative integer, which may be written as `7.0`.
#[derive(Default, Serialize, Deserialize)]
#[serde(try_from = "Value")]
struct Count(u64);

impl TryFrom<Value> for Count {
    type Error = String;

    fn try_from(value: Value) -> Result<Count, String> {
        integer_of(&value)
            .map(Count)
            .ok_or_else(|| format!("expected a whole number, but found {value}"))
    }
}

/// A score, which is a number, `"inf"` or `"-inf"`.
struct Score(f64);

impl Serialize for Score {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.is_finite() {
            serializer.serialize_f64(self.0)
        } else {
            serializer.collect_str(&self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Score {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Score, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let score = value
            .as_f64()
            .or_else(|| value.as_str()?.parse().ok())
            .filter(|score| !score.is_nan());
        score
            .map(Score)
            .ok_or_else(|| D::Error::custom(r#"a score must be a number, "inf" or "-inf""#))
    }
}

/// Names with values. They are an object if all names are UTF-8, and otherwise an array of pairs.
struct Pairs<V>(Vec<(Text, V)>);

impl<V: Serialize> Serialize for Pairs<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.iter().all(|(name, _)| str::from_utf8(&name.0).is_ok()) {
            serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de, V: Deserialize<'de>> Deserialize<'de> for Pairs<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Pairs<V>, D::Error> {
        deserializer.deserialize_any(PairsVisitor(PhantomData)).map(Pairs)
    }
}

struct PairsVisitor<V>(PhantomData<V>);

impl<'de, V: Deserialize<'de>> Visitor<'de> for PairsVisitor<V> {
    type Value = Vec<(Text, V)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object, or an array of pairs")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut pairs: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| pairs.next_element().transpose()).collect()
    }
}

#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    rename_all = "camelCase",
    expecting = "an object with `elements`"
)]
struct ArrayJson {
    /// The values by their indexes, which are text because many readers of JSON would round a large number.
    elements: Pairs<Text>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next_index: Option<Count>,
}

impl ArrayJson {
    fn into_elements(self) -> serde_json::Result<Vec<Element>> {
        let element = |(Text(name), Text(value))| {
            let text = String::from_utf8_lossy(&name);
            let index = text.parse().ok().filter(|index| *index <= INDEX_MAX);
            let problem = || Error::custom(format!("`{text:.40}` is not an index from 0 to {INDEX_MAX}"));
            index
                .map(|index| Element::Indexed(index, value))
                .ok_or_else(problem)
        };
        let cursor = self.next_index.map(|Count(cursor)| Ok(Element::Cursor(cursor)));
        cursor
            .into_iter()
            .chain(self.elements.0.into_iter().map(element))
            .collect()
    }
}

/// The ID of a stream's entry, as Redis writes it.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
struct IdText(EntryId);

impl From<IdText> for String {
    fn from(IdText((ms, sequence)): IdText) -> String {
        format!("{ms}-{sequence}")
    }
}

impl TryFrom<String> for IdText {
    type Error = &'static str;

    fn try_from(text: String) -> Result<IdText, Self::Error> {
        let id = text
            .split_once('-')
            .and_then(|(ms, sequence)| ms.parse().ok().zip(sequence.parse().ok()));
        id.map(IdText)
            .ok_or("an ID must be two numbers, such as 1798761600000-0")
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    rename_all = "camelCase",
    expecting = "an object with `entries`"
)]
struct StreamJson {
    entries: Vec<EntryJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_id: Option<IdText>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_deleted_id: Option<IdText>,
    #[serde(skip_serializing_if = "Option::is_none")]
    entries_added: Option<Count>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    groups: Vec<GroupJson>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `id` and `fields`")]
struct EntryJson {
    id: IdText,
    fields: Vec<Text>,
}

#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    rename_all = "camelCase",
    expecting = "the object of a group"
)]
struct GroupJson {
    name: Text,
    last_delivered_id: IdText,
    entries_read: Option<Count>,
    #[serde(default)]
    consumers: Vec<ConsumerJson>,
}

#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    rename_all = "camelCase",
    expecting = "the object of a consumer"
)]
struct ConsumerJson {
    name: Text,
    seen_at: Count,
    pending: Vec<DeliveryJson>,
}

#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    rename_all = "camelCase",
    expecting = "the object of a pending entry"
)]
struct DeliveryJson {
    id: IdText,
    delivered_at: Count,
    deliveries: Count,
}

impl StreamJson {
    fn into_elements(self) -> Vec<Element> {
        let entry = |EntryJson { id, fields }| {
            Element::Entry(id.0, fields.into_iter().map(|field| field.0).collect())
        };
        let counters = StreamCounters {
            last: self.last_id.unwrap_or_default().0,
            max_deleted: self.max_deleted_id.unwrap_or_default().0,
            added: self.entries_added.unwrap_or_default().0,
        };
        let counters = (counters != StreamCounters::default()).then_some(Element::Counters(counters));
        let groups = self.groups.into_iter().map(|group| Element::Group(group.into()));
        self.entries
            .into_iter()
            .map(entry)
            .chain(counters)
            .chain(groups)
            .collect()
    }
}

impl From<Group> for GroupJson {
    fn from(group: Group) -> GroupJson {
        let delivery = |Delivery { id, time, count }| DeliveryJson {
            id: IdText(id),
            delivered_at: Count(time),
            deliveries: Count(count),
        };
        let consumer = |Consumer { name, seen, pending }| ConsumerJson {
            name: Text(name),
            seen_at: Count(seen),
            pending: pending.into_iter().map(delivery).collect(),
        };
        GroupJson {
            name: Text(group.name),
            last_delivered_id: IdText(group.last_delivered),
            entries_read: group.entries_read.map(Count),
            consumers: group.consumers.into_iter().map(consumer).collect(),
        }
    }
}

impl From<GroupJson> for Group {
    fn from(group: GroupJson) -> Group {
        let delivery = |json: DeliveryJson| Delivery {
            id: json.id.0,
            time: json.delivered_at.0,
            count: json.deliveries.0,
        };
        let consumer = |json: ConsumerJson| Consumer {
            name: json.name.0,
            seen: json.seen_at.0,
            pending: json.pending.into_iter().map(delivery).collect(),
        };
        Group {
            name: group.name.0,
            last_delivered: group.last_delivered_id.0,
            entries_read: group.entries_read.map(|count| count.0),
            consumers: group.consumers.into_iter().map(consumer).collect(),
        }
    }
}
