//! Compiles the text of a script to a Lua function.

use mlua::chunk::ChunkMode;
use mlua::{Error, Function, Lua, Result, Table};

use crate::errors::SCRIPT_CHUNK;

/// The longest script. The compiler cannot be interrupted, so limits here and in `build/embedded.c` bound its time.
pub const CODE_BYTES_MAX: usize = 1 << 20;
/// The words for which the compiler walks a list of jumps, so that its time grows with the square of their number.
const JUMP_WORDS: [&[u8]; 4] = [b"and", b"or", b"elseif", b"break"];
/// The maximum number of those words in a script, including its comments and strings.
const JUMP_WORDS_MAX: usize = 10_000;

const OPCODE_MASK: u32 = 0x3f;
const OP_CALL: u32 = 28;
const OP_TAILCALL: u32 = 29;
const OP_SETLIST: u32 = 34;

/// Compiles `code`, which must be text, to a function whose globals are `environment`.
pub(crate) fn compile(lua: &Lua, code: &[u8], environment: &Table) -> Result<Function> {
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
    let load = |chunk: &[u8], mode| {
        let chunk = lua.load(chunk).set_name(SCRIPT_CHUNK).set_mode(mode);
        chunk.set_environment(environment.clone()).into_function()
    };
    let function = load(code, ChunkMode::Text)?;
    let mut bytecode = function.dump(false);
    match remove_tail_calls(&mut bytecode) {
        Some(1..) => load(&bytecode, ChunkMode::Binary).or(Ok(function)),
        _ => Ok(function),
    }
}

/// Turns the tail calls of the main function into ordinary calls, and returns their number.
///
/// `redis.call` is a Lua function here, so `return redis.call(...)` would discard the script's frame, and an
/// error could not name its line. The compiler follows each tail call with an instruction that returns all
/// results, so only the opcode has to change. Inner functions keep their tail calls, because they may recurse.
fn remove_tail_calls(bytecode: &mut [u8]) -> Option<usize> {
    // The instructions follow the file header, the chunk name with its length and a NUL, two line numbers,
    // four counts of one byte, and their own count.
    let count_offset = 12 + size_of::<usize>() + SCRIPT_CHUNK.len() + 1 + 8 + 4;
    let (count, rest) = bytecode.get_mut(count_offset..)?.split_first_chunk_mut::<4>()?;
    let count = u32::from_ne_bytes(*count) as usize;
    let mut words = rest.as_chunks_mut::<4>().0.get_mut(..count)?.iter_mut();
    let mut changed = 0;
    while let Some(word) = words.next() {
        let instruction = u32::from_ne_bytes(*word);
        match instruction & OPCODE_MASK {
            OP_TAILCALL => {
                *word = (instruction & !OPCODE_MASK | OP_CALL).to_ne_bytes();
                changed += 1;
            }
            // If the operand C is 0, the next word holds its value and is not an instruction.
            OP_SETLIST if (instruction >> 14) & 0x1ff == 0 => drop(words.next()),
            _ => {}
        }
    }
    Some(changed)
}
