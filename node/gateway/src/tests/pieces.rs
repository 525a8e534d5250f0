//! Tests strings in pieces through the commands of clients.

use super::*;

/// Returns a session in which `a` and `z` are bitmaps of 6 MB in two ranges, whose last byte is `A`.
fn bitmaps() -> Rig {
    let mut rig = Rig::new(RespOptions {
        value_bytes_max: 8 << 20,
        request_timeout: Duration::from_secs(60),
        ..RespOptions::default()
    });
    rig.expect(&[
        ("SETRANGE a 5999999 A", ":6000000"),
        ("SETRANGE z 5999999 A", ":6000000"),
    ]);
    rig
}

#[test]
fn small_commands_on_a_long_string_move_only_pieces() {
    let mut rig = bitmaps();
    rig.service.forget_counts();
    rig.expect(&[
        ("SETBIT a 9 1", ":0"),
        ("GETBIT a 9", ":1"),
        ("APPEND a B", ":6000001"),
        ("GETRANGE a -2 -1", "$2 AB"),
        ("STRLEN a", ":6000001"),
        ("TYPE a", "+string"),
        ("BITCOUNT a", ":5"),
        ("BITPOS a 1 2", ":47999993"),
        ("BITFIELD a INCRBY u8 #6000000 1", "*1 :67"),
        ("EXPIRE a 100", ":1"),
        (
            "EVAL \"redis.call('setbit','a',80000,1) return redis.call('getrange','z',-1,-1)\" 2 a z",
            "$1 A",
        ),
        (
            "MULTI\nSETBIT z 7 1\nGETBIT a 80000\nSTRLEN z\nEXEC",
            "+OK +QUEUED +QUEUED +QUEUED *3 :0 :1 :6000000",
        ),
        (
            "MULTI\nSTRLEN a\nSET y 1\nEXEC",
            "+OK +QUEUED +QUEUED *2 :6000001 +OK",
        ),
        ("SCAN 0 TYPE string MATCH a", "*2 $1 0 *1 $1 a"),
    ]);
    assert!(rig.service.longest_answer() < 20_000);
    assert!(rig.send("HGET a f\n").starts_with("-WRONGTYPE"));
}

#[test]
fn a_transaction_counts_a_value_once() {
    let mut rig = bitmaps();
    let whole = "v".repeat(1 << 20);
    rig.service.write("b", &whole);
    rig.service.write("c", &whole[..100_000]);
    for (count, command, last) in [
        (100, "GETBIT b 1", ":1"),
        (100, "SETBIT b 0 1", ":1"),
        (500, "APPEND c v", ":100500"),
        (9000, "SETRANGE a 4090 v", ":6000000"),
        (5000, "PFADD d e", ":0"),
    ] {
        let commands = format!("{command}\n").repeat(count);
        let reply = rig.send(&format!("MULTI\nSET e 1\n{commands}EXEC\n"));
        assert!(
            reply.ends_with(&format!("{last}\r\n")),
            "{command}: {}",
            &reply[reply.len() - 100..]
        );
    }
}

#[test]
fn commands_on_whole_values_assemble_the_pieces() {
    let mut rig = Rig::new(RespOptions::default());
    let value = format!("{}A", "\0".repeat(20_000));
    let bulk = format!("$20001\r\n{value}\r\n");
    for (commands, expected) in [
        ("GET a", bulk.clone()),
        ("GETEX a EX 9", bulk.clone()),
        ("GETSET a v", bulk.clone()),
        ("SET a v IFNE v GET", bulk.clone()),
        ("SET b A\nLCS a b", "$1\r\nA\r\n".to_owned()),
        ("DELEX a IFNE v\nEXISTS a", ":1\r\n:0\r\n".to_owned()),
        ("MGET a z", format!("*2\r\n{bulk}$-1\r\n")),
        ("RENAME a z\nGETDEL z", format!("+OK\r\n{bulk}")),
        ("COPY a b REPLACE\nGET b", format!(":1\r\n{bulk}")),
        ("BITOP OR y a a\nGET y", format!(":20001\r\n{bulk}")),
        ("MULTI\nSET x 1\nGET a\nEXEC", format!("*2\r\n+OK\r\n{bulk}")),
        ("RPUSH l a\nSORT l BY none GET *", format!("*1\r\n{bulk}")),
        ("EVAL \"return redis.call('get','a')\" 1 a", bulk.clone()),
    ] {
        rig.send("DEL a\nSETRANGE a 20000 A\n");
        assert!(
            rig.send(&format!("{commands}\n")).ends_with(&expected),
            "{commands}"
        );
    }
}

/// Returns the command with these `words`, in which `@` stands for `value`.
fn with_value(words: &str, value: &str) -> String {
    let bulk = |word| {
        if word == "@" {
            format!("${}\r\n{value}\r\n", value.len())
        } else {
            format!("${}\r\n{word}\r\n", str::len(word))
        }
    };
    format!(
        "*{}\r\n{}",
        words.split(' ').count(),
        words.split(' ').map(bulk).collect::<String>()
    )
}

fn with_long_strings(memory_bytes: usize) -> Rig {
    Rig::new(RespOptions {
        value_bytes_max: 512 << 20,
        memory: crate::memory::ClientMemory::new(memory_bytes),
        request_timeout: Duration::from_secs(60),
        ..RespOptions::default()
    })
}

#[test]
fn a_string_beyond_one_entry_is_written_and_read_in_pieces() {
    let mut rig = with_long_strings(256 << 20);
    let value = "0123456789".repeat(1_700_000);
    let bulk = format!("${}\r\n{value}\r\n", value.len());
    assert_eq!(rig.send(&with_value("SET a @ EX 100", &value)), "+OK\r\n");
    assert!(rig.send("MGET z a\n") == format!("*2\r\n$-1\r\n{bulk}"));
    assert_eq!(rig.send(&with_value("APPEND a @", &value)), ":34000000\r\n");
    // A long reply fills the output buffer, so the next reply needs another turn.
    let replies = rig.send("GETRANGE a 17000000 -1\nPERSIST a\n") + &rig.turn();
    assert!(replies == format!("{bulk}:1\r\n"));
    let queued = with_value("SET z @", &value[..9 << 20]);
    assert!(
        rig.send(&format!("MULTI\n{queued}EXEC\n"))
            .ends_with("*1\r\n+OK\r\n")
    );
    let replies = rig.send("GETDEL z\nEXISTS z\n") + &rig.turn();
    assert!(replies.ends_with(&format!("{}\r\n:0\r\n", &value[..9 << 20])));
    assert!(rig.service.longest_answer() < 2 << 20);
}

#[test]
fn a_value_of_a_hash_or_a_list_beyond_one_entry_is_written_and_read_in_pieces() {
    let mut rig = with_long_strings(512 << 20);
    let value = "0123456789".repeat(1_700_000);
    let bulk = format!("${}\r\n{value}\r\n", value.len());
    // The first value of each key creates its collection, and the second is staged inside that collection.
    for (write, reply) in [
        ("HSET h a @", 1),
        ("HSET h b @", 1),
        ("RPUSH l @", 1),
        ("LPUSH l @", 2),
    ] {
        assert_eq!(rig.send(&with_value(write, &value)), format!(":{reply}\r\n"));
    }
    assert_eq!(rig.send("HSTRLEN h b\nHDEL h a\n"), ":17000000\r\n:1\r\n");
    for read in ["HGET h b\n", "LINDEX l 0\n", "LMOVE l m RIGHT LEFT\n", "LPOP m\n"] {
        assert!(rig.send(read) == bulk, "{read}");
    }
    assert!(
        rig.send(&with_value("HSET h @ v", &value))
            .starts_with("-ERR string exceeds")
    );
    assert!(rig.service.longest_answer() < 2 << 20);
}

#[test]
fn an_argument_that_is_too_long_is_refused_before_it_arrives() {
    let mut rig = with_long_strings(256 << 20);
    let reply = rig.send("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$70000000\r\n");
    let limit = "the limit is 67108864 bytes (a quarter of limits.client_bytes)";
    assert_eq!(
        reply,
        format!("-ERR argument too long: 70000000 bytes, but {limit}\r\n")
    );
}

#[test]
fn an_argument_that_is_too_long_is_refused_and_the_connection_continues() {
    let mut rig = with_long_strings(64 << 20);
    let value = "v".repeat((16 << 20) + 1);
    for (words, length, source) in [
        ("SET a @ EX 9", value.len(), "a quarter of limits.client_bytes"),
        ("RPUSH a @", value.len(), "a quarter of limits.client_bytes"),
        ("ARSET a 0 @", (8 << 20) + 1, "for this command"),
        ("SADD a @", (8 << 20) + 1, "for this command"),
    ] {
        let reply = rig.send(&format!(
            "MULTI\n{}EXEC\nEXISTS a\n",
            with_value(words, &value[..length])
        ));
        assert!(
            reply.contains(source) && reply.contains("EXECABORT") && reply.ends_with(":0\r\n"),
            "{reply}"
        );
    }
}
