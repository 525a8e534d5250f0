//! Converts the replies of commands to Lua values, and a script's result to a reply, by Redis's rules.

use mlua::{IntoLua, Lua, Result, Table, Value as LuaValue};

use crate::context::Context;
use crate::errors::{error_table, one_line, trim_line_ends, until_nul};
use crate::host::Value;
use crate::number::{format_double, number_of, truncate};

/// How deeply the tables of a script's result may be nested. A deeper table is replaced with an error.
const DEPTH_MAX: usize = 200;

/// The greatest number of values in a small conversion (see [`Context::with_deferred_limit`]).
const SMALL_VALUES_MAX: usize = 256;
/// The length of the longest string in a small conversion. An allocation gives the collector one step, which
/// keeps up with this many bytes. Longer strings need the further steps that protected calls cause.
const SMALL_STRING_BYTES_MAX: usize = 1024;

/// Converts a command's reply. Unless `is_resp3` is set, the types of RESP3 get the forms that RESP2 gives them.
pub(crate) fn reply_to_lua(lua: &Lua, context: &Context, reply: &Value, is_resp3: bool) -> Result<LuaValue> {
    let convert = || to_lua(lua, context, reply, is_resp3);
    let allocates = !matches!(reply, Value::Null | Value::Integer(_));
    if allocates && room_after(reply, SMALL_VALUES_MAX).is_some() {
        context.with_deferred_limit(lua, convert)
    } else {
        convert()
    }
}

/// Converts the keys or the arguments of a script.
pub(crate) fn strings_to_lua(lua: &Lua, context: &Context, items: &[&[u8]]) -> Result<Table> {
    let convert = || -> Result<Table> {
        let table = lua.create_table_with_capacity(items.len(), 0)?;
        for (index, item) in items.iter().enumerate() {
            table.raw_seti(index + 1, context.string(lua, item)?)?;
        }
        Ok(table)
    };
    if items.len() <= SMALL_VALUES_MAX && items.iter().all(|item| item.len() <= SMALL_STRING_BYTES_MAX) {
        context.with_deferred_limit(lua, convert)
    } else {
        convert()
    }
}

/// Subtracts the number of values in `reply` from `room`. Returns `None` if there are more, or if a string is
/// not small.
fn room_after(reply: &Value, room: usize) -> Option<usize> {
    let room = room.checked_sub(1)?;
    match reply {
        Value::Null | Value::NullArray | Value::Integer(_) | Value::Double(_) | Value::Boolean(_) => {
            Some(room)
        }
        Value::Bulk(text)
        | Value::Status(text)
        | Value::Error(text)
        | Value::BigNumber(text)
        | Value::Verbatim { text, .. } => (text.len() <= SMALL_STRING_BYTES_MAX).then_some(room),
        Value::Array(items) | Value::Set(items) => {
            items.iter().try_fold(room, |room, item| room_after(item, room))
        }
        Value::Map(pairs) => pairs.iter().try_fold(room, |room, (key, value)| {
            room_after(value, room_after(key, room)?)
        }),
    }
}

fn to_lua(lua: &Lua, context: &Context, reply: &Value, is_resp3: bool) -> Result<LuaValue> {
    context.step_value(0)?;
    let string = |bytes: &[u8]| context.string(lua, bytes);
    let tagged = |tag: &str, value: LuaValue| lua.create_table_from([(tag, value)]).map(LuaValue::Table);
    match (reply, is_resp3) {
        (Value::Null | Value::NullArray, false) => Ok(LuaValue::Boolean(false)),
        (Value::Null | Value::NullArray, true) => Ok(LuaValue::Nil),
        (Value::Integer(integer), _) => Ok(LuaValue::Number(*integer as f64)),
        (Value::Bulk(text), _) | (Value::BigNumber(text) | Value::Verbatim { text, .. }, false) => {
            string(text)
        }
        (Value::Status(text), _) => tagged("ok", string(text)?),
        (Value::Error(text), _) => {
            let table = error_table(lua, text)?;
            table.raw_set("ignore_error_stats_update", true)?;
            Ok(LuaValue::Table(table))
        }
        (Value::Double(number), false) => string(format_double(*number).as_bytes()),
        (Value::Double(number), true) => tagged("double", LuaValue::Number(*number)),
        (Value::Boolean(flag), false) => u8::from(*flag).into_lua(lua),
        (Value::Boolean(flag), true) => Ok(LuaValue::Boolean(*flag)),
        (Value::BigNumber(digits), true) => tagged("big_number", string(digits)?),
        (Value::Verbatim { format, text }, true) => {
            let fields = lua.create_table_from([("string", string(text)?), ("format", string(format)?)])?;
            tagged("verbatim_string", LuaValue::Table(fields))
        }
        (Value::Array(items), _) | (Value::Set(items), false) => {
            sequence(lua, context, items.iter(), is_resp3)
        }
        (Value::Map(pairs), false) => sequence(
            lua,
            context,
            pairs.iter().flat_map(|(key, value)| [key, value]),
            false,
        ),
        (Value::Set(members), true) => {
            let table = lua.create_table()?;
            for member in members {
                table.raw_set(to_lua(lua, context, member, true)?, true)?;
            }
            tagged("set", LuaValue::Table(table))
        }
        (Value::Map(pairs), true) => {
            let table = lua.create_table()?;
            for (key, value) in pairs {
                table.raw_set(
                    to_lua(lua, context, key, true)?,
                    to_lua(lua, context, value, true)?,
                )?;
            }
            tagged("map", LuaValue::Table(table))
        }
    }
}

fn sequence<'a>(
    lua: &Lua,
    context: &Context,
    items: impl Iterator<Item = &'a Value>,
    is_resp3: bool,
) -> Result<LuaValue> {
    let table = lua.create_table_with_capacity(items.size_hint().0, 0)?;
    for (index, item) in items.enumerate() {
        table.raw_seti(index + 1, to_lua(lua, context, item, is_resp3)?)?;
    }
    Ok(LuaValue::Table(table))
}

/// Converts a script's result. No metamethod runs.
pub(crate) fn to_reply(context: &Context, result: &LuaValue) -> Result<Value> {
    ReplyBuilder { context, bytes: 0 }.value(result, 0)
}

/// Counts the size of a reply, which may far exceed the Lua heap if it holds one table or string many times.
struct ReplyBuilder<'a> {
    context: &'a Context,
    bytes: usize,
}

impl ReplyBuilder<'_> {
    fn count(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        self.context.check_size(self.bytes)?;
        self.context.step(bytes / 4)
    }

    fn copy(&mut self, bytes: &[u8]) -> Result<Vec<u8>> {
        self.count(bytes.len())?;
        Ok(bytes.to_vec())
    }

    fn line(&mut self, bytes: &[u8]) -> Result<Vec<u8>> {
        self.count(bytes.len())?;
        Ok(one_line(bytes))
    }

    fn value(&mut self, value: &LuaValue, depth: usize) -> Result<Value> {
        self.count(size_of::<Value>())?;
        self.context.step_value(0)?;
        Ok(match value {
            LuaValue::String(text) => Value::Bulk(self.copy(&text.as_bytes())?),
            LuaValue::Boolean(flag) if self.context.is_resp3.get() => Value::Boolean(*flag),
            LuaValue::Boolean(true) => Value::Integer(1),
            LuaValue::Table(_) if depth == DEPTH_MAX => {
                Value::Error(self.copy(b"ERR reached lua stack limit")?)
            }
            LuaValue::Table(table) => match self.scalar(table)? {
                Some(scalar) => scalar,
                None => self.collection(table, depth + 1)?,
            },
            other => number_of(other).map_or(Value::Null, |number| Value::Integer(truncate(number))),
        })
    }

    /// Converts a table that represents a single value, such as `{ok = "OK"}`.
    fn scalar(&mut self, table: &Table) -> Result<Option<Value>> {
        self.context.check_table()?;
        if let LuaValue::String(text) = table.raw_get("err")? {
            return Ok(Some(Value::Error(
                self.line(trim_line_ends(until_nul(&text.as_bytes())))?,
            )));
        }
        if let LuaValue::String(text) = table.raw_get("ok")? {
            return Ok(Some(Value::Status(self.line(until_nul(&text.as_bytes()))?)));
        }
        if let Some(number) = number_of(&table.raw_get("double")?) {
            return Ok(Some(Value::Double(number)));
        }
        if let LuaValue::String(digits) = table.raw_get("big_number")? {
            return Ok(Some(Value::BigNumber(self.line(&digits.as_bytes())?)));
        }
        if let LuaValue::Table(fields) = table.raw_get("verbatim_string")?
            && let LuaValue::String(format) = fields.raw_get("format")?
            && let LuaValue::String(text) = fields.raw_get("string")?
        {
            let format = until_nul(&format.as_bytes())
                .iter()
                .chain(b"   ")
                .take(3)
                .copied()
                .collect();
            return Ok(Some(Value::Verbatim {
                format,
                text: self.copy(&text.as_bytes())?,
            }));
        }
        Ok(None)
    }

    fn collection(&mut self, table: &Table, depth: usize) -> Result<Value> {
        if let LuaValue::Table(map) = table.raw_get("map")? {
            let mut pairs = Vec::new();
            for pair in map.pairs::<LuaValue, LuaValue>() {
                let (key, value) = pair?;
                pairs.push((self.value(&key, depth)?, self.value(&value, depth)?));
            }
            return Ok(Value::Map(pairs));
        }
        let mut items = Vec::new();
        if let LuaValue::Table(set) = table.raw_get("set")? {
            for pair in set.pairs::<LuaValue, LuaValue>() {
                items.push(self.value(&pair?.0, depth)?);
            }
            return Ok(Value::Set(items));
        }
        loop {
            match table.raw_get(items.len() + 1)? {
                LuaValue::Nil => return Ok(Value::Array(items)),
                item => items.push(self.value(&item, depth)?),
            }
        }
    }
}
