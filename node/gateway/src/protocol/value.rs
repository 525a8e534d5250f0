//! Builds the values that scripts see, and converts between them and encoded replies.

use super::reply::{Protocol, Reply};
use super::sink::ReplySink;
use flotilla_script::{Value, format_double, one_line};
use smallvec::SmallVec;

/// Builds one reply as the value that [`read_value`] would return for its encoding.
pub(crate) struct ValueBuilder {
    protocol: Protocol,
    /// The arrays, sets and maps that still lack elements. The innermost one is last.
    open: SmallVec<Aggregate, 2>,
    /// The reply, once it is complete.
    value: Option<Value>,
}

/// An array, a set or a map under construction.
struct Aggregate {
    elements: Vec<Value>,
    /// The final number of `elements`. A map has two for each pair.
    length: usize,
    into_value: fn(Vec<Value>) -> Value,
}

impl ValueBuilder {
    pub(crate) fn new(protocol: Protocol) -> ValueBuilder {
        ValueBuilder {
            protocol,
            open: SmallVec::new(),
            value: None,
        }
    }

    /// Returns the reply, which must be complete.
    pub(crate) fn finish(self) -> Value {
        self.value.expect("every answer has a complete reply")
    }

    /// Adds an element to the innermost aggregate, and closes each aggregate that is then complete.
    fn add(&mut self, mut value: Value) {
        while let Some(mut parent) = self.open.pop() {
            parent.elements.push(value);
            if parent.elements.len() < parent.length {
                return self.open.push(parent);
            }
            value = (parent.into_value)(parent.elements);
        }
        self.value = Some(value);
    }

    fn begin(&mut self, length: usize, into_value: fn(Vec<Value>) -> Value) {
        if length == 0 {
            return self.add(into_value(Vec::new()));
        }
        self.open.push(Aggregate {
            elements: Vec::with_capacity(length),
            length,
            into_value,
        });
    }
}

impl ReplySink for ValueBuilder {
    fn protocol(&self) -> Protocol {
        self.protocol
    }

    fn ok(&mut self) {
        self.simple("OK");
    }

    fn simple(&mut self, text: &str) {
        self.add(Value::Status(text.into()));
    }

    fn error(&mut self, text: impl AsRef<[u8]>) {
        self.add(Value::Error(one_line(text.as_ref())));
    }

    fn integer(&mut self, number: i64) {
        self.add(Value::Integer(number));
    }

    fn unsigned(&mut self, number: u64) {
        let digits = number.to_string().into_bytes();
        match self.protocol {
            Protocol::Two => self.add(Value::Bulk(digits)),
            Protocol::Three => self.add(Value::BigNumber(digits)),
        }
    }

    fn float(&mut self, number: f64) {
        match self.protocol {
            Protocol::Two => self.add(Value::Bulk(format_double(number).into_bytes())),
            Protocol::Three => self.add(Value::Double(number)),
        }
    }

    fn bulk(&mut self, bytes: &[u8]) {
        self.add(Value::Bulk(bytes.to_vec()));
    }

    fn null(&mut self) {
        self.add(Value::Null);
    }

    fn null_array(&mut self) {
        match self.protocol {
            Protocol::Two => self.add(Value::NullArray),
            Protocol::Three => self.null(),
        }
    }

    fn array(&mut self, length: usize) {
        self.begin(length, Value::Array);
    }

    fn set(&mut self, length: usize) {
        match self.protocol {
            Protocol::Two => self.array(length),
            Protocol::Three => self.begin(length, Value::Set),
        }
    }

    fn map(&mut self, length: usize) {
        match self.protocol {
            Protocol::Two => self.array(2 * length),
            Protocol::Three => self.begin(2 * length, map_of),
        }
    }
}

/// Returns the map whose keys and values alternate in `elements`.
fn map_of(elements: Vec<Value>) -> Value {
    let mut pairs = Vec::with_capacity(elements.len() / 2);
    let mut elements = elements.into_iter();
    while let Some(pair) = elements.next().zip(elements.next()) {
        pairs.push(pair);
    }
    Value::Map(pairs)
}

/// Writes the reply of a script.
pub(crate) fn write_value(reply: &mut Reply<'_>, value: &Value) {
    let is_resp3 = reply.protocol == Protocol::Three;
    match value {
        Value::Null => reply.null(),
        Value::NullArray => reply.null_array(),
        Value::Integer(number) => reply.integer(*number),
        Value::Status(text) => reply.text_line(b'+', text),
        Value::Error(text) => reply.error(text),
        Value::Double(number) => reply.double(&format_double(*number)),
        Value::Boolean(truth) if is_resp3 => reply.text_line(b'#', if *truth { b"t" } else { b"f" }),
        Value::Boolean(truth) => reply.integer(i64::from(*truth)),
        Value::BigNumber(digits) if is_resp3 => reply.text_line(b'(', digits),
        Value::Verbatim { format, text } => reply.verbatim_in(format, text),
        Value::Bulk(bytes) | Value::BigNumber(bytes) => reply.bulk(bytes),
        Value::Array(values) => {
            reply.array(values.len());
            values.iter().for_each(|value| write_value(reply, value));
        }
        Value::Set(values) => {
            reply.set(values.len());
            values.iter().for_each(|value| write_value(reply, value));
        }
        Value::Map(pairs) => {
            reply.map(pairs.len());
            for (key, value) in pairs {
                write_value(reply, key);
                write_value(reply, value);
            }
        }
    }
}

/// Takes one reply from the start of `rest`. Only the output of [`Reply`] is read here, so its depth is small.
pub(crate) fn read_value(rest: &mut &[u8]) -> Option<Value> {
    let end = rest.iter().position(|byte| *byte == b'\r')?;
    let (kind, line) = rest[..end].split_first()?;
    *rest = rest.get(end + 2..)?;
    let text = || str::from_utf8(line).ok();
    let length = || text()?.parse::<usize>().ok();
    let values = |rest: &mut &[u8]| {
        (0..length()?)
            .map(|_| read_value(rest))
            .collect::<Option<Vec<_>>>()
    };
    Some(match kind {
        b'+' => Value::Status(line.to_vec()),
        b'-' => Value::Error(line.to_vec()),
        b':' => Value::Integer(text()?.parse().ok()?),
        b'(' => Value::BigNumber(line.to_vec()),
        b',' => Value::Double(text()?.parse().ok()?),
        b'_' => Value::Null,
        b'$' if line == b"-1" => Value::Null,
        b'*' if line == b"-1" => Value::NullArray,
        b'$' => Value::Bulk(take(rest, length()?)?.to_vec()),
        b'=' => {
            let (format, text) = take(rest, length()?)?.split_at_checked(4)?;
            let format = format[..3].to_vec();
            let text = text.to_vec();
            Value::Verbatim { format, text }
        }
        b'*' => Value::Array(values(rest)?),
        b'~' => Value::Set(values(rest)?),
        b'%' => {
            let pair = |_| Some((read_value(rest)?, read_value(rest)?));
            Value::Map((0..length()?).map(pair).collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

/// Takes `length` bytes and the line break behind them.
fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (bytes, after) = rest.split_at_checked(length)?;
    *rest = after.get(2..)?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::tree::write_tree;
    use bytes::BytesMut;
    use flotilla_kv::Tree;

    #[test]
    fn a_built_value_equals_the_decoded_reply() {
        let mut trees = vec![
            Tree::Done,
            Tree::Nil,
            Tree::NilArray,
            Tree::Integer(i64::MIN),
            Tree::Unsigned(u64::MAX),
            Tree::Double(0.1),
            Tree::Double(f64::NEG_INFINITY),
            Tree::Bulk("a\r\nb".into()),
            Tree::Key("key".into()),
            Tree::Error("ERR a\r\nb".into()),
            Tree::Array(Vec::new()),
            Tree::Map(Vec::new()),
        ];
        for _ in 0..2 {
            let items = trees.clone();
            let pairs: Vec<(Tree, Tree)> = items.iter().map(|item| (Tree::Nil, item.clone())).collect();
            trees.push(Tree::Array(items.clone()));
            trees.push(Tree::Set(items));
            trees.push(Tree::Map(pairs.clone()));
            trees.push(Tree::Pairs(pairs.clone()));
            trees.push(Tree::Table(pairs));
        }
        for protocol in [Protocol::Two, Protocol::Three] {
            for tree in &trees {
                let mut out = BytesMut::new();
                let mut reply = Reply::new(&mut out, protocol);
                write_tree(&mut reply, tree);
                let mut builder = ValueBuilder::new(protocol);
                write_tree(&mut builder, tree);
                assert_eq!(Some(builder.finish()), read_value(&mut &out[..]), "{tree:?}");
            }
        }
    }
}
