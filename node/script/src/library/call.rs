//! Registers Rust functions, and checks their arguments with the error texts of Lua's C libraries.

use std::rc::Rc;

use mlua::{Error, Function, IntoLuaMulti, Lua, LuaString, MultiValue, Result, Table, Value};

use crate::context::Context;
use crate::errors;
use crate::number::{number_of, truncate};

/// How many values a function may take or return. `mlua` can refer to fewer than 8,000 values at a time.
pub(super) const VALUES_MAX: usize = 4000;

/// A table of functions under construction.
pub(super) struct Library<'a> {
    pub(super) lua: &'a Lua,
    pub(super) context: &'a Rc<Context>,
    pub(super) table: Table,
}

impl<'a> Library<'a> {
    pub(super) fn new(lua: &'a Lua, context: &'a Rc<Context>) -> Result<Self> {
        Ok(Library {
            lua,
            context,
            table: lua.create_table()?,
        })
    }

    /// Creates a function whose errors carry the caller's position.
    pub(super) fn function<R: IntoLuaMulti>(
        &self,
        name: &'static str,
        body: impl Fn(&Call<'_>) -> Result<R> + 'static,
    ) -> Result<Function> {
        let context = Rc::clone(self.context);
        self.lua.create_function(move |lua, arguments: MultiValue| {
            let call = Call {
                lua,
                context: &context,
                name,
                arguments,
            };
            let result = match call.count() {
                ..=VALUES_MAX => context.step_value(call.string_bytes()).and_then(|()| body(&call)),
                _ => Err(call.bad_argument(VALUES_MAX + 1, "too many arguments")),
            };
            drop(call);
            result.map_err(|error| errors::locate(lua, error))
        })
    }

    pub(super) fn add<R: IntoLuaMulti>(
        &self,
        name: &'static str,
        body: impl Fn(&Call<'_>) -> Result<R> + 'static,
    ) -> Result<()> {
        self.table.raw_set(name, self.function(name, body)?)
    }
}

/// One call of a library function. Arguments are numbered from 1, as in Lua.
pub(super) struct Call<'a> {
    pub(super) lua: &'a Lua,
    pub(super) context: &'a Rc<Context>,
    name: &'static str,
    arguments: MultiValue,
}

impl Call<'_> {
    pub(super) fn count(&self) -> usize {
        self.arguments.len()
    }

    /// Returns the total length of the arguments that are strings. A function may scan each of them once without
    /// counting steps.
    fn string_bytes(&self) -> usize {
        let strings = self.arguments.iter().filter_map(Value::as_string);
        strings.map(|text| text.as_bytes().len()).sum()
    }

    /// Returns an argument, or nil if it is missing.
    pub(super) fn value(&self, index: usize) -> &Value {
        self.arguments.get(index - 1).unwrap_or(&Value::Nil)
    }

    pub(super) fn is_true(&self, index: usize) -> bool {
        !matches!(self.value(index), Value::Nil | Value::Boolean(false))
    }

    pub(super) fn string(&self, index: usize) -> Result<LuaString> {
        self.lua
            .coerce_string(self.value(index).clone())?
            .ok_or_else(|| self.bad_type(index, "string"))
    }

    pub(super) fn number(&self, index: usize) -> Result<f64> {
        let number = match self.value(index) {
            value @ Value::String(text) => {
                self.context.step(text.as_bytes().len())?;
                self.lua.coerce_number(value.clone())?
            }
            other => number_of(other),
        };
        number.ok_or_else(|| self.bad_type(index, "number"))
    }

    pub(super) fn integer(&self, index: usize) -> Result<i64> {
        self.number(index).map(truncate)
    }

    pub(super) fn integer_or(&self, index: usize, default: i64) -> Result<i64> {
        if self.value(index).is_nil() {
            Ok(default)
        } else {
            self.integer(index)
        }
    }

    pub(super) fn bad_argument(&self, index: usize, reason: &str) -> Error {
        Error::runtime(format!("bad argument #{index} to '{}' ({reason})", self.name))
    }

    fn bad_type(&self, index: usize, expected: &str) -> Error {
        let found = self.arguments.get(index - 1).map_or("no value", type_name);
        self.bad_argument(index, &format!("{expected} expected, got {found}"))
    }
}

/// Returns the name that Lua's `type` gives to `value`.
pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}
