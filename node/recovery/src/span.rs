//! Keys and spans of keys as they appear in the files of a recovery, and the arithmetic on spans.

use flotilla_meta::descriptor::RangeDescriptor;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A key, which is serialized like all keys in Flotilla's JSON output: as `{"utf8": ...}` or `{"hex": ...}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "Value")]
pub struct Key(pub Vec<u8>);

impl From<Key> for Value {
    fn from(key: Key) -> Value {
        match String::from_utf8(key.0) {
            Ok(text) => json!({ "utf8": text }),
            Err(error) => json!({ "hex": hex::encode(error.as_bytes()) }),
        }
    }
}

impl TryFrom<Value> for Key {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Key, &'static str> {
        let text = |name: &str| value.get(name).and_then(Value::as_str);
        let bytes = match (text("utf8"), text("hex")) {
            (Some(text), _) => Some(text.as_bytes().to_vec()),
            (None, digits) => digits.and_then(|digits| hex::decode(digits).ok()),
        };
        bytes
            .map(Key)
            .ok_or("a key must be {\"utf8\":...} or {\"hex\":...}")
    }
}

/// The keys from `start` up to, but not including, `end`. The default is the whole key space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub start: Key,
    /// The exclusive upper bound, or `None` for the end of the key space.
    pub end: Option<Key>,
}

/// The keys of a range at one of its generations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    #[serde(flatten)]
    pub span: Span,
    pub generation: u64,
}

impl Range {
    pub(crate) fn of(range: &RangeDescriptor) -> Range {
        Range {
            span: Span {
                start: Key(range.start.to_vec()),
                end: range.end.as_ref().map(|end| Key(end.to_vec())),
            },
            generation: range.generation,
        }
    }
}

impl Span {
    /// Returns the span of the meta group, which has no keys.
    pub(crate) fn empty() -> Span {
        Span {
            start: Key::default(),
            end: Some(Key::default()),
        }
    }

    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.start <= *key && self.end.as_ref().is_none_or(|end| key < end)
    }

    pub(crate) fn overlaps(&self, other: &Span) -> bool {
        let start = (&self.start).max(&other.start);
        self.contains(start) && other.contains(start)
    }

    /// Returns the keys that both spans contain, if there are any.
    pub(crate) fn intersect(&self, other: &Span) -> Option<Span> {
        self.overlaps(other).then(|| Span {
            start: (&self.start).max(&other.start).clone(),
            end: self.end.iter().chain(&other.end).min().cloned(),
        })
    }

    /// Returns the parts of this span that none of the others covers, in key order.
    pub(crate) fn without<'a>(&self, others: impl IntoIterator<Item = &'a Span>) -> Vec<Span> {
        let mut others: Vec<&Span> = others.into_iter().filter(|other| self.overlaps(other)).collect();
        others.sort_by_key(|other| &other.start);
        let mut parts = Vec::new();
        let mut start = self.start.clone();
        for other in others {
            if other.start > start {
                let start = start.clone();
                let end = Some(other.start.clone());
                parts.push(Span { start, end });
            }
            match &other.end {
                Some(end) => start = start.max(end.clone()),
                None => return parts,
            }
        }
        if self.contains(&start) {
            let end = self.end.clone();
            parts.push(Span { start, end });
        }
        parts
    }
}
