//! Compares FUNCTION and FCALL with Redis.

use super::{Pair, Redis, TestedGateway, Words, words};

/// First lines of libraries, most of which are invalid.
const HEADERS: &str = "return / #!lua name=a / #!js name=a\n / #!LUA NAME=a\n / #!lua\n / #!lua name=\n / #!\n / \
    #!lua name=a-b\n / #!lua name=a name=b\n / #!lua x=1\n / #!lua name=\"a\n / #!lua  'name=a' \r\n";

/// The code of libraries, in which `@R` stands for the registering function, and `@F` for a callback.
const BODIES: &str = "x x / local x = nil + 1 / x = 1 / redis.x = 1 / redis.call('ping') / local a = math / \
    local a = _G / local a = ('x'):upper() / redis.setresp(3) / redis.log(redis.LOG_DEBUG, 'x') / redis.log() / \
    while true do end / @R() / @R('a') / @R('a', 1) / @R({}, @F) / @R(1, @F) / @R('a', @F, 1) / @R('a-', @F) / \
    @R('', @F) / @R('a', @F) @R('a', @F) / @R{} / @R{function_name='a'} / @R{function_name={}} / @R{callback=1} / \
    @R{description={}} / @R{flags=1} / @R{flags={'x'}} / @R{flags={1}} / @R{flags={{}}} / @R{x=1} / @R{1} / @R{[{}]=1} / \
    @R{FUNCTION_NAME='a', callback=@F, flags={'no-cluster', 'ALLOW-oom', 'no-writes'}, description='d'}";

/// The code of functions, each of which is called with keys in two ranges.
const CALLBACKS: &str = "return {keys, args} / return redis.call('incr') / error('x') / error({err='MY own'}) / \
    return early.call('ping') / early.register_function('z', @F) / @R('z', @F) / return KEYS / x = 1 / \
    return redis.replicate_commands() / return redis.call('function', 'list') / return redis.call('fcall', 'f', 0) / \
    redis.call('set', keys[1], args[1]) return redis.call('incrby', keys[2], redis.call('get', keys[1])) / \
    return redis.pcall('lpush', keys[1], 1) / return cjson.encode({math.floor(2.5), string.rep('a', 2)}) / \
    rawset(_G, 'x', 1) / return helper(30000) / redis.setresp(3) return {map={a=true}} / return string.rep()";

/// Commands on the libraries `one` and `two`, whose sources `$1` and `$2` stand for. `$3` has the name of the second
/// and the function of the first.
const CONVERSATION: &str = "FUNCTION FLUSH / FUNCTION LIST / FUNCTION STATS / FCALL f 0 / FCALL f x / FCALL f -1 / \
    FCALL f 1 / FUNCTION LOAD $1 / FCALL F 0 / \
    FUNCTION LOAD $1 / FUNCTION LOAD x $1 / FUNCTION LOAD REPLACE / FUNCTION LOAD $3 / FUNCTION LOAD $2 / FCALL_RO g 0 / \
    FUNCTION LOAD REPLACE $3 / FCALL_RO f 0 / FCALL g 1 a / FCALL f x / FCALL f -1 / FCALL f 1 / FUNCTION STATS / \
    FUNCTION LIST LIBRARYNAME T* WITHCODE / FUNCTION LIST x / FUNCTION LIST LIBRARYNAME / FUNCTION LIST WITHCODE WITHCODE / \
    FLUSHALL / FCALL f 0 / DBSIZE / FUNCTION DELETE ONE / FUNCTION DELETE one / FCALL f 0 / FUNCTION LOAD REPLACE $3 / \
    FCALL f 0 / FCALL g 0 / FUNCTION KILL / FUNCTION FLUSH x / FUNCTION FLUSH SYNC x / FUNCTION NOSUCH / FUNCTION DUMP x / \
    MULTI / FCALL f 0 / FUNCTION FLUSH ASYNC / FCALL f 0 / FUNCTION LOAD $1 / FUNCTION LOAD $1 / SET a 1 / FCALL f 0 / \
    FUNCTION LIST / EXEC / FCALL f 0 / WATCH a / SET a 2 / MULTI / FUNCTION FLUSH / EXEC / FCALL f 0 / \
    SELECT 1 / FCALL f 1 a / SELECT 0 / FUNCTION RESTORE x / FUNCTION RESTORE x y / FUNCTION RESTORE x FLUSH y";

fn expand(code: &str) -> String {
    code.replace("@R", "redis.register_function")
        .replace("@F", "function() end")
}

fn load(source: &str) -> Words {
    words(&["FUNCTION", "LOAD", "REPLACE", &expand(source)])
}

fn source_of(word: &str) -> String {
    expand(match word {
        "$1" => "#!lua name=one\n@R('f', function(keys) return {1, keys} end)",
        "$2" => {
            "#!lua name=two\n@R{function_name='g', flags={'no-writes'}, \
             callback=function(keys) return keys[1] and redis.pcall('del', keys[1]) end}"
        }
        "$3" => "#!lua name=two\n@R('f', function() return 3 end)",
        other => other,
    })
}

#[test]
fn functions_get_the_replies_that_redis_gives() {
    let redis = Redis::start();
    let ours = TestedGateway::start();
    let mut pair = Pair::connect(&redis, &ours);
    for header in HEADERS.split(" / ") {
        pair.both(&[load(header)]);
    }
    for body in BODIES.split(" / ") {
        pair.both(&[
            load(&format!("#!lua name=l\n{body}")),
            words(&["FUNCTION", "LIST"]),
        ]);
    }
    for protocol in ["2", "3"] {
        pair.ask(&words(&["HELLO", protocol]));
        for callback in CALLBACKS.split(" / ") {
            let source = format!(
                "#!lua name=l\nlocal early = redis\n\
                 local function helper(n) if n == 0 then return 'done' end return helper(n - 1) end\n\
                 @R('Call', function(keys, args)\n{callback}\nend)"
            );
            pair.both(&[load(&source), words(&["FCALL", "call", "2", "a", "z", "5"])]);
        }
        let command = |line: &str| line.split(' ').map(|word| source_of(word).into_bytes()).collect();
        let conversation: Vec<Words> = CONVERSATION.split(" / ").map(command).collect();
        pair.both(&conversation);
        conversation.chunks(1).for_each(|command| pair.both(command));
    }
}

#[test]
fn each_server_restores_the_libraries_that_the_other_has_dumped() {
    let redis = Redis::start();
    let ours = TestedGateway::start();
    let mut pair = Pair::connect(&redis, &ours);
    let payload_in = |reply: Vec<u8>| reply[super::line_end(&reply)..reply.len() - 2].to_vec();
    pair.both(&[words(&["FUNCTION", "FLUSH"]), words(&["SET", "k", "v"])]);
    let mut payloads = Vec::from(pair.ask(&words(&["FUNCTION", "DUMP"])));
    payloads.extend(pair.ask(&words(&["DUMP", "k"])));
    pair.both(&[load(&source_of("$1"))]);
    payloads.extend(pair.ask(&words(&["FUNCTION", "DUMP"])));
    for payload in payloads.into_iter().map(payload_in) {
        for existing in ["$1", "$2", "$3"] {
            for policy in [&[][..], &["APPEND"], &["REPLACE"], &["FLUSH"]] {
                let restore = [
                    words(&["FUNCTION", "RESTORE"]),
                    vec![payload.clone()],
                    words(policy),
                ];
                pair.both(&[
                    words(&["FUNCTION", "FLUSH"]),
                    load(&source_of(existing)),
                    restore.concat(),
                    words(&["FCALL", "f", "0"]),
                    words(&["FUNCTION", "STATS"]),
                ]);
            }
        }
    }
}
