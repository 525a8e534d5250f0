//! Tests that all work of a script is counted, and that its memory comes from the budget.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use super::{Fixture, with_fixture};
use crate::{Budget, CompileError, Script, Stop};

/// Defines `colliding(i)`, which returns numbers whose two halves have the same sum, and therefore the same hash.
const COLLIDING: &str = "local function colliding(i) return 2^52 + i * 2^32 + (2^31 - i) end";

/// Runs `setup`, kills the script, and then runs `work`. Returns the result, and the time from the kill to the end.
fn run_after_kill(fixture: &mut Fixture, setup: &str, work: &str) -> (Result<String, Stop>, Duration) {
    fixture.host.killer = Some((fixture.engine.kill_switch(), Instant::now()));
    // The long string causes a check, so the next one is due only if `work` counts its steps.
    let source = format!("{setup} local _ = ('x'):rep(1e5) redis.log(0, 'kill') {work}");
    let result = fixture.run_for(&source, Duration::from_secs(60), 64 << 20);
    let (_, killed) = fixture.host.killer.take().unwrap();
    (result, killed.elapsed())
}

#[test]
fn one_costly_operation_causes_a_check() {
    const LONG: &str = "local s = ('0'):rep(1e5) local other = s .. '1'";
    const EMPTIED: &str = "local t = {} for i = 1, 2^13 do t[i] = i end for i = 1, 2^13 do t[i] = nil end";
    const FULL: &str = "local t = {} for i = 1, 2^13 do t[i] = i end";
    with_fixture(|fixture| {
        assert_eq!(run_after_kill(fixture, LONG, "return #s").0.unwrap(), ":100000");
        let chain = format!("{COLLIDING} local t = {{}} for i = 1, 2000 do t[colliding(i)] = 1 end");
        let powers: String = (0..31).map(|exponent| format!("[2^{exponent}] = 1, ")).collect();
        let linear = format!(
            "local t = {{{powers} {}}} for i = 1, 2000 do t[i] = 1 end",
            "a = nil, ".repeat(4000)
        );
        for (setup, work) in [
            (LONG, "return s + 1"),
            (LONG, "return tonumber(s, 16)"),
            (LONG, "for i = s, 0 do end"),
            (LONG, "return s < other"),
            (LONG, "return #(s .. '1')"),
            (LONG, "return #s:sub(1)"),
            (LONG, "s:byte(1, 5000)"),
            (LONG, "return string.find('', s)"),
            (LONG, "return redis.error_reply(s) and 1"),
            ("", "pcall(error)"),
            (EMPTIED, "return next(t)"),
            (EMPTIED, "return t"),
            (EMPTIED, "cjson.encode(t)"),
            (EMPTIED, "cmsgpack.pack(t)"),
            (FULL, "t.key = 1"),
            (FULL, "unpack(t, 1, 5000)"),
            (&chain, "return t[colliding(0)]"),
            (&linear, "return #t"),
            ("", "cmsgpack.unpack('\\129\\1\\192')"),
        ] {
            assert_eq!(
                run_after_kill(fixture, setup, work).0,
                Err(Stop::Killed),
                "{work}"
            );
        }
    });
}

/// Without checks inside the call, each of these takes more than 20 seconds.
#[test]
fn a_kill_interrupts_one_call_of_a_library() {
    const NUMERALS: &str = "local s, t = ('0'):rep(1e7), {} for i = 1, 3999 do t[i] = s end";
    with_fixture(|fixture| {
        for work in [
            "math.max(unpack(t))",
            "string.char(unpack(t))",
            "string.format(('%d'):rep(#t), unpack(t))",
            "bit.bor(unpack(t))",
            "struct.pack(('b'):rep(#t), unpack(t))",
            "table.insert({}, -2^31 + 2, 1)",
        ] {
            let (result, overrun) = run_after_kill(fixture, NUMERALS, work);
            assert_eq!(result, Err(Stop::Killed), "{work}");
            assert!(overrun < Duration::from_secs(5), "{work} took {overrun:?}");
        }
    });
}

#[test]
fn converting_a_long_reply_checks_the_limits() {
    with_fixture(|fixture| {
        assert_eq!(fixture.run("return #redis.call('lrange')").unwrap(), ":100000");
        assert!(fixture.engine.heap_and_checks().1 > 1000);
    });
}

/// The table takes 1.6 MB, so the limit leaves no room for garbage from storing each element.
#[test]
fn converting_a_long_reply_needs_only_the_memory_of_its_table() {
    with_fixture(|fixture| {
        let reply = fixture.run_for("return #redis.call('lrange')", Duration::from_secs(60), 2 << 20);
        assert_eq!(reply.unwrap(), ":100000");
    });
}

/// The loop allocates nothing but replies, so only their conversion can notice the limit.
#[test]
fn small_replies_count_against_the_limit_on_memory() {
    const SOURCE: &str = "local t, filler = {}, ('x'):rep(1000)
        for i = 1, 2000 do t[i] = false end
        for i = 1, 2000 do t[i] = redis.pcall('join', filler, i) end";
    with_fixture(|fixture| {
        let result = fixture.run_for(SOURCE, Duration::from_secs(60), 512 << 10);
        assert_eq!(result, Err(Stop::OutOfMemory));
        assert!(
            (300..1000).contains(&fixture.host.calls),
            "{}",
            fixture.host.calls
        );
    });
}

#[test]
fn records_of_equal_length_cost_the_same_wherever_they_differ() {
    with_fixture(|fixture| {
        for (length, position) in [(40, 0), (40, 38), (500, 0), (500, 7), (500, 250), (500, 497)] {
            let source = format!(
                "local before, after, t = ('x'):rep({position}), ('x'):rep({length} - {position} - 2), {{}}
                 for i = 0, 63 do for j = 0, 63 do t[before .. string.char(i, j) .. after] = true end end"
            );
            *fixture = Fixture::default();
            fixture.run(&source).unwrap();
            // Each of the 4,096 records takes about 100 steps, and would take thousands if they collided.
            let checks = fixture.engine.heap_and_checks().1;
            assert!(
                checks < 800,
                "{checks} checks for {length} bytes that differ at {position}"
            );
        }
    });
}

#[test]
fn strings_with_nul_bytes_keep_their_order() {
    with_fixture(|fixture| {
        let source = r"local t = {'', '\0', '\0\0', '\0a', 'a', 'a\0', 'a\0b', 'ab', '\200'}
            for i = 1, #t do for j = 1, #t do
              assert((t[i] < t[j]) == (i < j) and (t[i] <= t[j]) == (i <= j))
            end end";
        assert_eq!(fixture.run(source).unwrap(), "_");
    });
}

#[test]
fn the_growth_of_a_table_is_abandoned_if_too_many_keys_collide() {
    with_fixture(|fixture| {
        let source = |count: usize| {
            format!(
                "{COLLIDING} local t, sum = {{}}, 0
                 for i = 1, {count} do t[colliding(i)] = 1 end for i = 1, 11 * {count} do t[i .. ''] = 1 end
                 for _, one in pairs(t) do sum = sum + one end return sum"
            )
        };
        assert_eq!(fixture.run(&source(1000)).unwrap(), ":12000");
        assert_eq!(fixture.run(&source(12_000)), Err(Stop::OutOfMemory));
    });
}

#[test]
fn the_collector_reads_only_a_short_mode() {
    with_fixture(|fixture| {
        for (mode, expected) in [("'v'", "_"), ("('v'):rep(65)", "[]")] {
            let source = format!(
                "local t = setmetatable({{{{}}}}, {{__mode = {mode}}}) for i = 1, 1e5 do local _ = {{}} end return t[1]"
            );
            assert_eq!(fixture.run(&source).unwrap(), expected);
        }
    });
}

#[test]
fn the_compiler_rejects_too_many_searches_for_variables() {
    with_fixture(|fixture| {
        let level = format!("local a{} local function f() ", ",a".repeat(190));
        let source = format!(
            "{} return {{{}}} {}",
            level.repeat(100),
            "x,".repeat(20_000),
            "end ".repeat(100)
        );
        assert!(fixture.run(&source).unwrap().contains("too complex to compile"));
    });
}

#[test]
fn the_host_is_polled_while_a_script_computes() {
    with_fixture(|fixture| {
        for source in [
            "while true do end",
            "while true do pcall(function() while true do end end) end",
            "string.find(('a'):rep(60), ('a*'):rep(30) .. 'b')",
            "local s, t = ('0'):rep(1e6), {} for i = 1, 7999 do t[i] = s end math.max(s, s, unpack(t))",
        ] {
            fixture.host.polls_left = Some(2);
            assert_eq!(fixture.run(source), Err(Stop::Interrupted), "{source}");
            assert_eq!(fixture.host.polls_left, Some(0));
        }
    });
}

/// A budget with this many bytes left.
struct FixedBudget(Cell<usize>);

impl Budget for FixedBudget {
    fn reserve(&self, bytes: usize) -> bool {
        let left = self.0.get().checked_sub(bytes);
        left.inspect(|&left| self.0.set(left)).is_some()
    }
}

#[test]
fn only_small_scripts_run_without_a_budget() {
    with_fixture(|fixture| {
        for source in [
            "local t = {} for i = 1, 2e4 do t[i] = {} end",
            "pcall(string.rep, 'a', 2e6)",
            "local s = ('a'):rep(1e5) return #(s .. s .. s .. s .. s .. s .. s .. s .. s .. s)",
            "local t, s = {}, ('a'):rep(1e5) for i = 1, 20 do t[i] = s end return t",
            "local t, s = {}, ('a'):rep(1e5) for i = 1, 20 do t[i] = s end cjson.encode(t)",
            "local t, s = {}, ('a'):rep(1e5) for i = 1, 20 do t[i] = s end redis.call('exists', unpack(t))",
            "redis.call('lrange')",
        ] {
            *fixture = Fixture::default();
            let budget = Rc::new(FixedBudget(Cell::new(0)));
            fixture.budget = Some(budget.clone());
            assert_eq!(fixture.run(source), Err(Stop::Overloaded), "{source}");
            assert_eq!(fixture.run("return #('a'):rep(1e5)").unwrap(), ":100000");
            budget.0.set(8 << 20);
            assert!(fixture.run(source).is_ok(), "{source}");
            fixture.budget = None;
            assert_eq!(Rc::strong_count(&budget), 1);
        }
        let long = Script::new(&[b' '; 100_000]).unwrap();
        let compiled = fixture
            .engine
            .compile(&long, Some(Rc::new(FixedBudget(Cell::new(0)))));
        assert_eq!(compiled, Err(CompileError::Overloaded));
    });
}

#[test]
fn an_idle_engine_keeps_a_small_heap() {
    with_fixture(|fixture| {
        let functions = format!("return #{{{}}}", "function() end,".repeat(30_000));
        for source in ["local s = ('a'):rep(8e6) return #(s .. s)", &functions] {
            let reply = fixture.run_for(source, Duration::from_secs(60), 64 << 20);
            assert!(reply.unwrap().starts_with(':'));
            assert!(fixture.engine.heap_and_checks().0 <= 4 << 20);
        }
    });
}

/// Runs `work` inside `depth` protected calls, and then `rest`. An earlier run has left a userdata to finalize.
fn run_nested(fixture: &mut Fixture, depth: usize, work: &str, rest: &str) -> Result<String, Stop> {
    fixture.run("return 1").unwrap();
    fixture.run(&format!(
        "local unfinished = 0 \
         local function at(n) if n > 0 then pcall(at, n - 1) else unfinished = 1 {work} unfinished = 0 end end \
         at({depth}) {rest}"
    ))
}

#[test]
fn the_collector_raises_no_error_at_the_end_of_the_c_stack() {
    with_fixture(|fixture| {
        for depth in 195..200 {
            let garbage = "for i = 1, 2e4 do local t = {} end";
            let reply = run_nested(fixture, depth, garbage, "return unfinished");
            assert_eq!(reply.unwrap(), ":0", "{depth}");
        }
    });
}

#[test]
fn the_memory_limit_survives_calls_at_the_end_of_the_c_stack() {
    with_fixture(|fixture| {
        let calls = "local s = ('x'):rep(1000) for i = 1, 500 do redis.call('join', s, i) end";
        let fill = "local t, s = {}, ('x'):rep(1e6) for i = 1, 20 do t[i] = s .. i end";
        for depth in 196..199 {
            let reply = run_nested(fixture, depth, calls, fill);
            assert_eq!(reply, Err(Stop::OutOfMemory), "{depth}");
        }
    });
}
