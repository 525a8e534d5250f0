//! Tests that a script cannot exceed its limits, affect a later script, or use a known flaw of Lua.
//!
//! The embedded source does not have Redis's patches, so the sandbox closes each vulnerability that applies.
//! Each item names the flaw, and then the reason why it does not apply here.
//!
//! * **CVE-2026-23631.** A replica frees the engine while a script runs. Each thread owns its engine, and
//!   nothing resets it during a run.
//! * **CVE-2025-67733 (Valkey).** An error text injects further replies. Line breaks in errors and statuses
//!   are replaced.
//! * **CVE-2025-49844.** The parser uses the chunk name after it was collected. The engine keeps a reference
//!   to the only chunk name, and scripts cannot compile code.
//! * **CVE-2025-46817.** `unpack` overflows an integer. A wrapper checks the bounds.
//! * **CVE-2025-46818.** A script changes the metatables of basic types, or another function's environment.
//!   The metatable of strings is hidden, and `getfenv`, `setfenv` and `newproxy` do not exist.
//! * **CVE-2025-46819.** The lexer overflows on the delimiter of a long string. A script has at most 1 MiB.
//!   This has no test of the overflow itself.
//! * **CVE-2024-46981.** A script manipulates the garbage collector. Scripts have neither `collectgarbage`
//!   nor finalizers.
//! * **CVE-2024-31449, CVE-2022-24834, CVE-2020-14147, CVE-2018-11218, CVE-2018-11219, CVE-2015-8080.**
//!   `bit`, `cjson`, `cmsgpack` or `struct` overflows a buffer or an integer. The libraries are written in
//!   Rust.
//! * **CVE-2022-24735.** A script injects code into later scripts. Globals and libraries are read-only.
//! * **CVE-2022-24736.** A script causes a null pointer dereference. Globals are read-only, and Rust code
//!   checks the type of every value that it reads.
//! * **CVE-2022-0543.** Debian's build exposes the library `package`. That library is never loaded.
//! * **CVE-2021-32672.** The debugger reads beyond its buffer. There is no debugger.
//! * **CVE-2021-32626.** A deep reply overflows the Lua stack. Replies are converted in Rust, and their depth
//!   is limited.
//! * **CVE-2015-4335.** A script loads crafted bytecode. Scripts are accepted only as text, and cannot load
//!   code.
//! * **CVE-2014-5461.** A function with many parameters and `...` overflows the stack. The embedded `ldo.c`
//!   has the fix.

use std::time::{Duration, Instant};

use super::{Fixture, with_fixture};
use crate::{Script, Stop};

/// Returns code that builds a table of 30 entries whose length is 2^29.
fn sparse_table() -> String {
    let entries: String = (0..30).map(|exponent| format!("[2^{exponent}] = 1, ")).collect();
    format!("local t = {{{entries}}}")
}

/// Returns `body` in forms that try to catch its error and go on.
fn with_catchers(body: &str) -> [String; 3] {
    [
        body.to_owned(),
        format!("pcall(function() {body} end) return redis.call('ping')"),
        format!("xpcall(function() {body} end, function() while true do end end) return redis.call('ping')"),
    ]
}

fn assert_fails(fixture: &mut Fixture, source: &str, expected: &str) {
    let reply = fixture.run(source).unwrap();
    assert!(
        reply.starts_with("-ERR") && reply.contains(expected),
        "{source}: {reply}"
    );
}

#[test]
fn a_script_that_does_not_end_times_out() {
    with_fixture(|fixture| {
        let sparse = sparse_table();
        for body in [
            "while true do end",
            "while true do pcall(function() while true do end end) end",
            "xpcall(error, function() while true do end end)",
            "string.find(('a'):rep(60), ('a*'):rep(30) .. 'b')",
            "string.gsub(('('):rep(1e6), '%b()', '')",
            "for _ in ('a'):rep(1e6):gmatch('.-b') do end",
            "while true do string.rep('', 2^31 - 1) end",
            "table.insert({}, -2^31 + 2, 1)",
            &format!("{sparse} table.remove(t, 1)"),
            &format!("{sparse} table.foreachi(t, math.randomseed)"),
            "local t, s = {}, ('a'):rep(1e5) for i = 1, 1e3 do t[i] = s end while true do table.sort(t) end",
        ] {
            for source in with_catchers(body) {
                let start = Instant::now();
                let result = fixture.run_for(&source, Duration::from_millis(10), 256 << 20);
                assert_eq!(result, Err(Stop::TimedOut), "{source}");
                assert!(start.elapsed() < Duration::from_secs(5), "{source}");
                assert_eq!(fixture.run("return 1").unwrap(), ":1");
            }
        }
        assert_eq!(fixture.host.calls, 0);
    });
}

#[test]
fn a_script_that_allocates_without_end_is_stopped() {
    const SHARED: &str = "local t = {('a'):rep(1e4)} for i = 1, 12 do t = {t, t, t, t} end";
    with_fixture(|fixture| {
        let mut sources = vec![format!("{SHARED} return t")];
        for body in [
            "local s = 'a' while true do s = s .. s end",
            "local t = {} while true do t = {t} end",
            "string.rep('a', 2^40)",
            "string.gsub(('a'):rep(1e4), '.', ('b'):rep(1e4))",
            "cjson.decode('[' .. ('[],'):rep(1e5) .. '1]')",
            "cmsgpack.unpack('\\221\\1\\0\\0\\0' .. ('\\144'):rep(1e5))",
            &format!("{SHARED} cjson.encode(t)"),
            &format!("{SHARED} cmsgpack.pack(t)"),
            "local t, s = {}, ('a'):rep(1e5) for i = 1, 1e3 do t[i] = s end redis.call('exists', unpack(t))",
        ] {
            sources.extend(with_catchers(body));
        }
        for source in sources {
            let result = fixture.run_for(&source, Duration::from_secs(60), 1 << 20);
            assert_eq!(result, Err(Stop::OutOfMemory), "{source}");
            assert_eq!(fixture.run("return #('a'):rep(1e6)").unwrap(), ":1000000");
        }
        assert_eq!(fixture.host.calls, 0);
    });
}

#[test]
fn an_interruption_cannot_be_caught() {
    with_fixture(|fixture| {
        for source in with_catchers("redis.pcall('interrupt')") {
            assert_eq!(fixture.run(&source), Err(Stop::Interrupted), "{source}");
        }
        assert_eq!(fixture.host.calls, 3);
        assert_eq!(fixture.run("return redis.call('ping')").unwrap(), "+PONG");
    });
}

/// Covers CVE-2022-24735, CVE-2022-24736 and CVE-2025-46818.
#[test]
fn a_run_leaves_no_state_behind() {
    with_fixture(|fixture| {
        for target in [
            "_G",
            "redis",
            "string",
            "cjson",
            "getmetatable('')",
            "getmetatable('').__index",
        ] {
            for change in [
                "t.x = 1",
                "rawset(t, 'x', 1)",
                "setmetatable(t, nil)",
                "table.insert(t, 1)",
            ] {
                assert_fails(fixture, &format!("local t = {target} {change}"), "readonly table");
            }
        }
        assert_fails(
            fixture,
            "local _, t = pairs(redis) t.call = nil",
            "readonly table",
        );
        fixture
            .run("cjson.encode_number_precision(1) redis.setresp(3) KEYS[1] = 1")
            .unwrap();
        assert_eq!(
            fixture.run("return {cjson.encode(125), true, KEYS[1]}").unwrap(),
            r#"["125", :1, "key"]"#
        );
        let mut after_seed = || {
            fixture.run("math.randomseed(1)").unwrap();
            fixture.run("return {math.random(2^30), math.random(2^30)}")
        };
        assert_ne!(after_seed(), after_seed());
    });
}

/// Covers CVE-2015-4335, CVE-2024-46981, CVE-2025-46819 and CVE-2025-49844.
#[test]
fn a_script_cannot_reach_the_compiler_or_the_collector() {
    with_fixture(|fixture| {
        let names = "load loadstring loadfile dofile require collectgarbage newproxy \
                     getfenv setfenv coroutine debug io";
        for name in names.split(' ') {
            assert_fails(fixture, &format!("return {name}"), "nonexistent global variable");
        }
        let only_clock = "return {next(os) == 'clock', next(os, 'clock') == nil, os.clock() <= os.clock()}";
        assert_eq!(fixture.run(only_clock).unwrap(), "[:1, :1, :1]");
        assert_eq!(fixture.run("return string.dump or ('').dump").unwrap(), "_");
        let bytecode = mlua::Lua::new()
            .load("return 1")
            .into_function()
            .unwrap()
            .dump(false);
        assert!(
            fixture
                .engine
                .compile(&Script::new(&bytecode).unwrap(), None)
                .is_err()
        );
        assert_fails(
            fixture,
            &format!("return [{}[", "=".repeat(1 << 20)),
            "the limit is 1048576",
        );
    });
}

#[test]
fn hostile_arguments_give_errors() {
    with_fixture(|fixture| {
        for (source, expected) in [
            // CVE-2025-46817
            ("return unpack({1}, -2^31, 2^31 - 1)", "too many results"),
            ("return unpack({1}, 0, 2^31 - 1)", "too many results"),
            ("return unpack({1}, -2^30, 2^30)", "too many results"),
            // CVE-2015-8080, CVE-2020-14147 and CVE-2018-11219
            ("return struct.pack('>I2147483648', 1)", "integral size overflow"),
            ("return struct.unpack('bc0', '\\255')", "data string too short"),
            ("return struct.unpack('b', 'a', 2^62)", "data string too short"),
            // CVE-2018-11218 and CVE-2022-24834
            (
                "return cmsgpack.pack(unpack(cjson.decode('[' .. ('1,'):rep(7000) .. '1]')))",
                "too many arguments",
            ),
            (
                "local t = {} for i = 1, 7999 do t[i] = {} end return cmsgpack.pack(unpack(t))",
                "stack",
            ),
            (
                "return cmsgpack.unpack(('\\144'):rep(9000))",
                "too many return values",
            ),
            (
                "return cmsgpack.unpack(('\\145'):rep(1e5))",
                "too many nested tables",
            ),
            (
                "cjson.decode_max_depth(1e9) return cjson.decode(('{\"a\":'):rep(1e5))",
                "too many nested",
            ),
            (
                "cjson.encode_max_depth(1e9) local t = {} t.a = t return cjson.encode(t)",
                "excessive nesting",
            ),
            (
                "return ('a'):rep(1e5):find(('a?'):rep(1e5))",
                "pattern too complex",
            ),
            ("local function f() pcall(f) error('deep') end f()", "deep"),
            ("error({})", "unknown error"),
        ] {
            assert_fails(fixture, source, expected);
        }
        // CVE-2024-31449
        assert_eq!(
            fixture.run("return bit.tohex(65535, -2^31)").unwrap(),
            r#""0000FFFF""#
        );
        // CVE-2021-32626
        let cyclic = fixture.run("local t = {} t[1] = t return t").unwrap();
        assert_eq!(cyclic.trim_matches(['[', ']']), "-ERR reached lua stack limit");
        assert!(
            fixture
                .run("local t = {} t.map = t return t")
                .unwrap()
                .contains("reached lua stack limit")
        );
        // CVE-2014-5461
        let parameters: String = (0..190).map(|index| format!("p{index}, ")).collect();
        let source = format!("local function f({parameters} ...) return 1 + f() end f()");
        let result = fixture.run_for(&source, Duration::from_secs(60), 1 << 20);
        assert_eq!(result, Err(Stop::OutOfMemory));
    });
}

#[test]
fn scripts_run_after_their_eviction_from_the_cache() {
    with_fixture(|fixture| {
        // Without eviction, this many functions would exhaust the references of `mlua`.
        for number in (0..8100).chain(0..2) {
            assert_eq!(
                fixture.run(&format!("return {number}")).unwrap(),
                format!(":{number}")
            );
        }
    });
}

#[test]
fn an_allocation_may_fail_at_any_point() {
    const SOURCE: &str = "local t = cmsgpack.unpack(cmsgpack.pack(cjson.decode('{\"a\": [1, \"b\", {}]}')))
        pcall(cjson.decode, '[x') pcall(redis.call, 'incr', 'text') xpcall(bit.bor, tostring)
        return {cjson.encode(t), ('a b'):gsub('%a', string.upper), redis.call('resp3')}";
    with_fixture(|fixture| {
        let expected = fixture.run(SOURCE);
        let mut failures = 0;
        for memory_bytes in (0..8000).step_by(37) {
            match fixture.run_for(SOURCE, Duration::from_secs(60), memory_bytes) {
                Err(Stop::OutOfMemory) => failures += 1,
                other => assert_eq!(other, expected, "{memory_bytes}"),
            }
        }
        assert!(failures > 10);
    });
}

#[test]
fn a_protected_call_returns_any_number_of_results() {
    with_fixture(|fixture| {
        let source = "local sum = 0 for n = 1, 300 do sum = sum + select('#', pcall(unpack, {}, 1, n)) - 1 end return sum";
        assert!(fixture.run(source).unwrap().contains("45150"));
    });
}
