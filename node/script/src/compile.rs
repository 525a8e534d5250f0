//! Compiles the text of a script to a Lua function.

use mlua::chunk::ChunkMode;
use mlua::{Error, Function, Lua, Result, Table};

/// The longest script. The compiler cannot be interrupted, so limits here and in `build/embedded.c` bound its time.
pub const CODE_BYTES_MAX: usize = 1 << 20;
/// The words for which the compiler walks a list of jumps, so that its time grows with the square of their number.
const JUMP_WORDS: [&[u8]; 4] = [b"and", b"or", b"elseif", b"break"];
/// The maximum number of those words in a script, including its comments and strings.
const JUMP_WORDS_MAX: usize = 10_000;

/// Compiles `code`, which must be text, to a function whose globals are `environment`. `name` is its chunk name.
pub(crate) fn compile(lua: &Lua, code: &[u8], name: &str, environment: &Table) -> Result<Function> {
    if code.len() > CODE_BYTES_MAX {
        let length = code.len();
        return Err(Error::runtime(format!(
            "the script has {length} bytes, but the limit is {CODE_BYTES_MAX}"
        )));
    }
    // A number can directly precede a keyword only if it is malformed, so digits count as parts of words.
    let words = code.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_');
    if words.filter(|word| JUMP_WORDS.contains(word)).count() > JUMP_WORDS_MAX {
        return Err(Error::runtime(format!(
            "the script has more than {JUMP_WORDS_MAX} of the words 'and', 'or', 'elseif' and 'break'"
        )));
    }
    let chunk = lua.load(code).set_name(name).set_mode(ChunkMode::Text);
    chunk.set_environment(environment.clone()).into_function()
}
