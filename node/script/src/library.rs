//! The functions that are written in Rust and given to `sandbox.lua`. None of them calls back into Lua code.

mod bit;
mod call;
mod cjson;
mod cmsgpack;
mod random;
mod redis;
mod string;
mod structs;

use std::rc::Rc;
use std::time::Instant;

use mlua::{Lua, Result, Table};

use self::call::Library;
use crate::context::Context;
use crate::errors;

/// Returns a table with the libraries, and with the functions that only `sandbox.lua` uses.
pub(crate) fn create(lua: &Lua, context: &Rc<Context>) -> Result<Table> {
    let native = Library::new(lua, context)?;
    native.add("caught", |call| {
        let error = errors::caught(call.lua, call.context, call.value(1).clone())?;
        // To name a variable in an error, Lua inspects the whole function and counts no steps.
        call.context.check().map(|()| error)
    })?;
    native.add("uncaught", |call| {
        let (text, line) = errors::uncaught(call.lua, call.context, call.value(1).clone())?;
        Ok((call.lua.create_string(text)?, line))
    })?;
    native.add("sha1hex", |call| {
        let mut hasher = sha1_smol::Sha1::new();
        for part in call.string(1)?.as_bytes().chunks(1 << 16) {
            call.context.step(part.len())?;
            hasher.update(part);
        }
        Ok(hasher.digest().to_string())
    })?;
    native.add("set_resp3", |call| {
        call.context.is_resp3.set(call.integer(1)? == 3);
        Ok(())
    })?;
    // Scripts use only the differences between two readings, so the origin does not matter.
    let origin = Instant::now();
    native.add("clock", move |_| Ok(origin.elapsed().as_secs_f64()))?;
    native.add("search", string::search)?;
    native
        .table
        .raw_set("replace", native.function("gsub", string::replace)?)?;

    let add_library = |name: &str, fill: fn(&Library<'_>) -> Result<()>| {
        let library = Library::new(lua, context)?;
        fill(&library)?;
        native.table.raw_set(name, library.table)
    };
    add_library("bit", bit::fill)?;
    add_library("cjson", cjson::fill)?;
    add_library("cmsgpack", cmsgpack::fill)?;
    add_library("math", random::fill)?;
    add_library("redis", redis::fill)?;
    add_library("string", string::fill)?;
    add_library("struct", structs::fill)?;
    Ok(native.table)
}
