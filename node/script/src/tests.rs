//! A small host for the tests, and the comparison with replies that were recorded from Redis.

mod costs;
mod sandbox;

use std::rc::Rc;
use std::time::{Duration, Instant};

use crate::{
    Budget, CommandArguments, Engine, Host, Interrupted, KillSwitch, Limits, Script, Stop, Value, fuzzing,
};

/// Answers a few commands as a Redis would whose only key is `text`.
#[derive(Default)]
struct TestHost {
    calls: usize,
    messages: Vec<(u8, Vec<u8>)>,
    /// If set, `redis.log` kills the script. The time is that of the last kill.
    killer: Option<(KillSwitch, Instant)>,
    /// If set, the number of polls that succeed.
    polls_left: Option<usize>,
}

impl Host for TestHost {
    fn call(&mut self, arguments: &CommandArguments, _: bool) -> Result<Value, Interrupted> {
        self.calls += 1;
        Ok(match arguments.slices().as_slice() {
            [b"ping"] => Value::Status(b"PONG".to_vec()),
            [b"echo", text] => Value::Bulk(text.to_vec()),
            [b"join", words @ ..] => Value::Bulk(words.join(&b',')),
            [b"lrange"] => Value::Array(vec![Value::Integer(1); 100_000]),
            [b"get", _] => Value::Null,
            [b"incr", _] => Value::Error(b"ERR value is not an integer or out of range".to_vec()),
            [b"exists", keys @ ..] => {
                Value::Integer(keys.iter().filter(|key| **key == b"text").count() as i64)
            }
            [b"resp3"] => Value::Array(vec![
                Value::Map(vec![(Value::Integer(1), Value::Double(0.5))]),
                Value::Set(vec![Value::Integer(2)]),
                Value::Boolean(true),
                Value::BigNumber(b"3".to_vec()),
                Value::Verbatim {
                    format: b"txt".to_vec(),
                    text: b"a".to_vec(),
                },
            ]),
            _ => return Err(Interrupted),
        })
    }

    fn poll(&mut self) -> Result<(), Interrupted> {
        if let Some(left) = &mut self.polls_left {
            *left = left.checked_sub(1).ok_or(Interrupted)?;
        }
        Ok(())
    }

    fn may_call(&mut self, arguments: &CommandArguments) -> Result<bool, Vec<u8>> {
        match arguments.slices().as_slice() {
            [b"ping"] => Ok(true),
            _ => Err(b"ERR Invalid command passed to redis.acl_check_cmd()".to_vec()),
        }
    }

    fn log(&mut self, level: u8, message: &[u8]) {
        self.messages.push((level, message.to_vec()));
        if let Some((switch, time)) = &mut self.killer {
            switch.kill();
            *time = Instant::now();
        }
    }
}

#[derive(Default)]
struct Fixture {
    engine: Engine,
    host: TestHost,
    budget: Option<Rc<dyn Budget>>,
}

impl Fixture {
    fn run_for(&mut self, source: &str, time: Duration, memory_bytes: usize) -> Result<String, Stop> {
        let script = Script::new(source.as_bytes()).unwrap();
        let limits = Limits {
            deadline: Instant::now() + time,
            memory_bytes,
            budget: self.budget.clone(),
        };
        let reply = self
            .engine
            .run(&script, &[b"key"], &[b"argument"], &mut self.host, limits)?;
        Ok(render(&reply).replace(script.sha(), "SHA"))
    }

    fn run(&mut self, source: &str) -> Result<String, Stop> {
        self.run_for(source, Duration::from_secs(60), 8 << 20)
    }
}

/// Runs `test` on a thread with the stack that an engine needs.
fn with_fixture(test: fn(&mut Fixture)) {
    let thread = std::thread::Builder::new().stack_size(8 << 20);
    thread
        .spawn(move || test(&mut Fixture::default()))
        .unwrap()
        .join()
        .unwrap();
}

/// Writes a reply in the notation of `replies.txt`.
fn render(value: &Value) -> String {
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string().replace("\\'", "'");
    let list = |items: Vec<&Value>| items.into_iter().map(render).collect::<Vec<_>>().join(", ");
    match value {
        Value::Null | Value::NullArray => "_".to_owned(),
        Value::Integer(integer) => format!(":{integer}"),
        Value::Bulk(bytes) => format!("\"{}\"", text(bytes)),
        Value::Status(bytes) => format!("+{}", text(bytes)),
        Value::Error(bytes) => format!("-{}", text(bytes)),
        Value::Double(number) => format!(",{number}"),
        Value::Boolean(flag) => (if *flag { "#t" } else { "#f" }).to_owned(),
        Value::BigNumber(digits) => format!("({}", text(digits)),
        Value::Verbatim { format, text: bytes } => format!("={}:{}", text(format), text(bytes)),
        Value::Array(items) => format!("[{}]", list(items.iter().collect())),
        Value::Set(items) => format!("~[{}]", list(items.iter().collect())),
        Value::Map(pairs) => format!(
            "%[{}]",
            list(pairs.iter().flat_map(|(key, value)| [key, value]).collect())
        ),
    }
}

#[test]
fn replies_are_those_of_redis() {
    with_fixture(|fixture| {
        let lines = include_str!("tests/replies.txt").lines();
        let lines: Vec<&str> = lines
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .collect();
        let mut differences = Vec::new();
        for case in lines.chunks(2) {
            let source = case[0];
            let expected = case[1].trim_start();
            let reply = fixture.run(source).unwrap_or_else(|stop| format!("{stop:?}"));
            if reply != expected {
                differences.push(format!("{source}\n  Redis: {expected}\n  found: {reply}"));
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    });
}

#[test]
fn the_types_of_resp3_pass_through_a_script() {
    with_fixture(|fixture| {
        let reply = fixture.run("redis.setresp(3) return redis.call('resp3')");
        assert_eq!(reply.unwrap(), "[%[:1, ,0.5], ~[:2], #t, (3, =txt:a]");
        assert_eq!(
            fixture.run("return redis.call('resp3')").unwrap(),
            r#"[[:1, "0.5"], [:2], :1, "3", "a"]"#
        );
    });
}

#[test]
fn an_error_names_its_line_and_the_log_reaches_the_host() {
    with_fixture(|fixture| {
        let reply =
            fixture.run("#!lua\nredis.log(redis.LOG_NOTICE, 'a', 1)\nreturn redis.call('incr', 'text')");
        assert!(reply.unwrap().ends_with(" script: SHA, on @user_script:3."));
        assert_eq!(fixture.host.messages, [(2, b"a 1".to_vec())]);
    });
}

#[test]
fn arguments_keep_their_bounds_however_many_there_are() {
    with_fixture(|fixture| {
        let reply = fixture.run("return redis.call('join', '', 'a', 12, '', 0.1, '')");
        assert_eq!(reply.unwrap(), r#"",a,12,,0.1,""#);
        let negative_zero = fixture.run("return redis.call('join', 'a', -tonumber('0'))");
        assert_eq!(negative_zero.unwrap(), r#""a,0""#);
        let source = "local t = {}
            for i = 1, 300 do
              t[i] = i
              assert(redis.call('join', unpack(t)) == table.concat(t, ','))
            end";
        assert_eq!(fixture.run(source).unwrap(), "_");
    });
}

#[test]
fn the_shebang_is_parsed() {
    let plain = Script::new(b"return 1").unwrap();
    assert_eq!(plain.sha(), "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
    assert!(!plain.has_shebang() && !plain.has_no_writes());
    let flagged = Script::new(b"#!lua flags=allow-oom,no-writes flags=\nreturn 1").unwrap();
    assert!(flagged.has_shebang() && flagged.has_no_writes());
    for (source, expected) in [
        ("#!lua", "ERR Invalid script shebang"),
        ("#!lua 'a\n", "ERR Invalid engine in script shebang"),
        ("#!js\n", "ERR Unexpected engine in script shebang: #!js"),
        ("#!lua a=b\n", "ERR Unknown lua shebang option: a=b"),
        (
            "#!lua flags=no-writes,x\n",
            "ERR Unexpected flag in script shebang: x",
        ),
    ] {
        assert_eq!(Script::new(source.as_bytes()).unwrap_err(), expected.as_bytes());
    }
}

#[test]
fn the_fuzzing_seeds_are_valid() {
    for seed in fuzzing::script_decoders_seeds() {
        assert!(fuzzing::script_decoders(&seed), "{}", seed.escape_ascii());
    }
}

/// Runs the same pseudo-random patterns in the sandbox and with the C functions of a plain Lua state.
#[test]
fn patterns_match_as_in_plain_lua() {
    const SOURCE: &str = r#"
        local state, lines = 1, {}
        local function text(parts, most)
          local result = ''
          state = state * 16807 % 2147483647
          for _ = 1, state % most do
            state = state * 16807 % 2147483647
            result = result .. parts[state % #parts + 1]
          end
          return result
        end
        local function show(is_ok, ...)
          return is_ok and table.concat({...}, ',') or 'error'
        end
        local function all(subject, pattern)
          local found = {}
          for first in subject:gmatch(pattern) do found[#found + 1] = first end
          return table.concat(found, ',')
        end
        for index = 1, 3000 do
          local s = text({'a', 'a', 'b', '1', ' ', '(', ')', '-', ']', '^'}, 9)
          local p = text({'a', 'b', '.', '%a', '%D', '%', '[', ']', '[^a]', '[a-b]', '*', '+', '-', '?', '^', '$',
            '(', ')', '(.)', '(a*)', '()', '%1', '%b()', '%f[%w]'}, 6)
          lines[index] = table.concat({s, p, show(pcall(s.find, s, p, index % 7 - 3)), show(pcall(s.match, s, p)),
            show(pcall(s.gsub, s, p, '<%1>')), show(pcall(s.gsub, s, p, string.upper)), show(pcall(all, s, p))}, '|')
        end
        return table.concat(lines, ';')"#;
    with_fixture(|fixture| {
        let expected: String = mlua::Lua::new().load(SOURCE).eval().unwrap();
        let found = fixture.run(SOURCE).unwrap();
        for (found, expected) in found.trim_matches('"').split(';').zip(expected.split(';')) {
            assert_eq!(found, expected);
        }
    });
}
