//! The fuzz target for the decoders of this crate: JSON, MessagePack, `struct`, patterns and the shebang.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use crate::{CommandArguments, Engine, Host, Interrupted, LibrarySource, Limits, Script, Value};

/// One script for each decoder. It returns 1 if the input is valid, and 0 if a guarantee is broken.
const DECODERS: [&str; 4] = [
    "local text = cjson.encode(cjson.decode(ARGV[1])) return pcall(cjson.decode, text) and 1 or 0",
    "local bytes = cmsgpack.pack(cmsgpack.unpack(ARGV[1])) return pcall(cmsgpack.unpack, bytes) and 1 or 0",
    "pcall(struct.size, KEYS[1]) pcall(struct.pack, KEYS[1], struct.unpack(KEYS[1], KEYS[2])) return 1",
    "local pattern, subject = KEYS[1], KEYS[2]
     subject:find(pattern) for _ in subject:gmatch(pattern) do end
     local copy, count = subject:gsub(pattern, '%0')
     local other, other_count = subject:gsub(pattern, {})
     return copy == subject and other == subject and count == other_count and 1 or 0",
];

thread_local! {
    static ENGINE: RefCell<Engine> = RefCell::default();
}

struct NoHost;

impl Host for NoHost {
    fn call(&mut self, _: &CommandArguments, _: bool) -> Result<Value, Interrupted> {
        Err(Interrupted)
    }

    fn may_call(&mut self, _: &CommandArguments) -> Result<bool, Vec<u8>> {
        Ok(false)
    }

    fn log(&mut self, _: u8, _: &[u8]) {}
}

/// Passes `bytes` to the decoder that the first byte selects, and returns `true` if they are valid. A line feed
/// separates a format or a pattern from its data.
///
/// # Panics
/// Panics if a value that was encoded again does not decode, or if the two forms of `gsub` disagree.
pub fn script_decoders(bytes: &[u8]) -> bool {
    let Some((&selector, input)) = bytes.split_first() else {
        return false;
    };
    let Some(source) = DECODERS.get(usize::from(selector) % (DECODERS.len() + 1)) else {
        return Script::new(input).is_ok() || LibrarySource::new(input).is_ok();
    };
    let script = Script::new(source.as_bytes()).expect("the script has no shebang");
    let parts: Vec<&[u8]> = input.splitn(2, |&byte| byte == b'\n').collect();
    let reply = ENGINE.with_borrow_mut(|engine| {
        let limits = Limits {
            deadline: Instant::now() + Duration::from_secs(2),
            memory_bytes: 16 << 20,
            budget: None,
        };
        engine.run(&script, &parts, &[input], &mut NoHost, limits)
    });
    assert_ne!(reply, Ok(Value::Integer(0)), "{source}");
    reply == Ok(Value::Integer(1))
}

/// Returns the initial inputs for fuzzing the target `script_decoders`.
pub fn script_decoders_seeds() -> Vec<Vec<u8>> {
    let seeds: [&[u8]; 6] = [
        b"\x00{\"a\": [1, -2.5e3, 0x1f, null, true], \"b\": \"\\n\\ud83d\\ude00\"}",
        b"\x01\x82\xa1a\x93\x01\xd1\xff\x00\xc0\xd9\x01b\xca\x3f\xc0\x00\x00\xdc\x00\x01\xc3",
        b"\x02>!2Bc0hi3xsf\n\x01a\x00\x01\x00\x00\x02\x00b\x00\x00\x00\x00\x00\x00\x00",
        b"\x03%f[%w](%a+)=()%b()[^%s-]*.-%1?$\nkey=(a(b))c key",
        b"\x04#!lua flags=no-writes,allow-oom 'flags='\nreturn 1",
        b"\x04#!LUA 'name=queue_1' \r\nredis.register_function('f', function() end)",
    ];
    seeds.map(<[u8]>::to_vec).into()
}
