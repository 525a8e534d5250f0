//! Tests that the commands of a connection take effect in order and atomically, beside another writer, and that they take
//! few round trips.

use super::joined::Draws;
use super::*;
use flotilla_kv::Failure;
use flotilla_kv::answer::failed;

use std::sync::atomic::Ordering;

/// Two keys in each of three ranges.
const KEYS: [&str; 6] = ["a", "b", "h", "i", "y", "z"];

/// Returns a session over three ranges whose requests are held back.
fn held() -> Rig {
    let rig = Rig::over(
        Arc::new(MemoryService::new(&[b"f", b"m"])),
        RespOptions::default(),
    );
    rig.service.hold();
    rig
}

/// Answers all requests in waves, as a network does. Returns the replies, and the kinds of the requests of each wave.
fn waves(rig: &mut Rig) -> (String, Vec<Vec<Kind>>) {
    let mut replies = String::new();
    let mut waves = Vec::new();
    while !rig.service.held().is_empty() {
        let kinds: Vec<_> = rig.service.held().into_iter().map(|(_, kind)| kind).collect();
        replies.extend(kinds.iter().map(|_| rig.release(0)));
        waves.push(kinds);
    }
    (words(&replies), waves)
}

#[test]
fn a_command_waits_for_an_earlier_one_in_another_range() {
    for input in [
        "SET a 1\nGET z\n",
        "GET a\nGET z\n",
        "GET a\nSET z 1\n",
        "SET a 1\nSET z 1\n",
    ] {
        let mut rig = held();
        rig.send(input);
        assert_eq!(rig.service.held().len(), 1, "{input}");
        assert_eq!(rig.service.held()[0].0, LEFT, "{input}");
        assert_eq!(waves(&mut rig).1.len(), 2, "{input}");
    }
}

#[test]
fn commands_that_arrive_during_a_round_share_the_next_one() {
    let mut rig = held();
    rig.send_apart("INCR a\nINCR b\nPING\nGET a\nINCR c\n");
    assert_eq!(rig.service.held(), [(LEFT, Kind::Write)]);
    assert_eq!(rig.release(0), ":1\r\n");
    assert_eq!(words(&rig.release(0)), ":1 +PONG $1 1 :1");
    rig.send_apart("GET a\nMGET a b\nEXISTS b c\nHLEN d\n");
    assert_eq!(words(&rig.release(0)), "$1 1");
    assert_eq!(rig.service.held(), [(LEFT, Kind::Read)]);
    assert_eq!(words(&rig.release(0)), "*2 $1 1 $1 1 :2 :0");
}

#[test]
fn reads_of_idle_keys_in_several_ranges_take_two_round_trips_and_no_lock() {
    for input in [
        "MGET a h z\n",
        "EXISTS a h z\n",
        &"GET a\nHLEN h\nMGET b z\n".repeat(10),
    ] {
        let mut rig = held();
        rig.service.write("a", "1");
        rig.send(input);
        assert_eq!(waves(&mut rig).1, [[Kind::Read; 3]; 2], "{input}");
    }
}

#[test]
fn writes_to_several_ranges_take_effect_in_one_transaction() {
    let mut rig = held();
    rig.send(&"INCR a\nINCR h\nGET a\nRPUSH z x\n".repeat(10));
    let mut writes = 0;
    let mut replies = String::new();
    while replies.lines().count() < 50 {
        writes += usize::from(rig.service.held()[0].1 == Kind::Write);
        replies += &rig.release(0);
    }
    assert!(words(&replies).ends_with(":10 :10 $2 10 :10"), "{replies}");
    assert_eq!(writes, 1);
}

#[test]
fn only_a_few_connections_at_a_time_lock_the_keys_of_their_pipelines() {
    let mut rig = held();
    let permits = crate::limits::PROGRAM_ROUNDS_MAX;
    let others = rig
        .node
        .program_rounds
        .clone()
        .try_acquire_many_owned(permits as u32);
    rig.send(&"INCR a\nINCR h\nINCR z\n".repeat(3));
    for reply in [":1\r\n"; 3] {
        assert!(rig.node.router.programs.is_idle());
        assert_eq!(rig.release(0), reply);
    }
    drop(others);
    assert_eq!(rig.release(0), ":2\r\n");
    assert_eq!(rig.node.program_rounds.available_permits(), permits - 1);
    let mut replies = String::new();
    while replies.lines().count() < 5 {
        replies += &rig.release(0);
    }
    assert_eq!(rig.node.program_rounds.available_permits(), permits);
}

#[test]
fn no_pipeline_locks_its_keys_while_many_write_one_range_after_the_other() {
    let mut rig = held();
    let counted = &rig.node.sequential_pipelines;
    let others = vec![counted.clone(); crate::limits::SEQUENTIAL_PIPELINES_MANY];
    rig.send(&"INCR a\nINCR h\nINCR z\n".repeat(2));
    assert_eq!(Arc::strong_count(&others[0]), others.len() + 2);
    for reply in [":1\r\n", ":1\r\n", ":1\r\n", ":2\r\n", ":2\r\n", ":2\r\n"] {
        assert!(rig.node.router.programs.is_idle());
        assert_eq!(rig.release(0), reply);
    }
    assert_eq!(Arc::strong_count(&others[0]), others.len() + 1);
}

#[test]
fn reads_among_writes_to_several_ranges_wait_until_their_replies_have_room() {
    let mut rig = Rig::new(RespOptions::default());
    rig.service.write("big", &"v".repeat(1 << 20));
    let input = "SET a x\nGET big\nSET z x\nGET big\n".repeat(100);
    rig.session.input.extend_from_slice(input.as_bytes());
    // The client reads none of its replies.
    for _ in 0..1000 {
        rig.session.advance();
        while !rig.node.router.programs.is_idle() {
            std::thread::yield_now();
        }
        for (number, outcome) in std::mem::take(&mut *rig.answers.0.lock()) {
            rig.session.on_answer(number, outcome);
        }
    }
    assert!(rig.session.held() <= crate::limits::CONNECTION_BYTES_MAX + (4 << 20));
}

#[test]
fn a_part_of_a_string_is_changed_without_a_copy_of_the_string() {
    let mut rig = held();
    rig.send("HINCRBY a f 1\nSADD h x\nSETBIT z 9 1\nAPPEND b x\nSETRANGE y 1 x\n");
    assert_eq!(
        waves(&mut rig),
        (":1 :1 :0 :1 :2".to_owned(), vec![vec![Kind::Write]; 5])
    );
}

#[test]
fn a_delete_of_many_keys_in_several_ranges_is_one_request() {
    let mut rig = held();
    let names: Vec<String> = (0..5000)
        .map(|number| format!("{}{number}", KEYS[number % 6]))
        .collect();
    names.iter().for_each(|name| rig.service.write(name, "1"));
    rig.send(&format!("DEL {}\n", names.join(" ")));
    assert!(rig.service.peek(0).0.target.is_atomic());
    assert_eq!(waves(&mut rig), (":5000".to_owned(), vec![vec![Kind::Write]]));
}

#[test]
fn a_disturbed_read_takes_locks_and_fails_if_it_is_too_large_for_them() {
    for can_lock in [true, false] {
        let mut rig = held();
        rig.send("MGET a z\n");
        rig.release(0);
        rig.service.write_atomically(&[("a", "2"), ("z", "2")]);
        while !rig.service.peek(0).0.target.is_atomic() {
            assert_eq!(rig.release(0), "");
        }
        if can_lock {
            assert_eq!(words(&rig.release(0)), "*2 $1 2 $1 2");
        } else {
            rig.service
                .refuse(0, Outcome::Answered(failed(Failure::TooManyRanges)));
            assert!(rig.turn().starts_with("-TRYAGAIN the keys may have changed"));
        }
    }
}

#[test]
fn a_key_that_comes_and_goes_between_the_passes_is_noticed() {
    for has_old_node in [false, true] {
        let mut rig = held();
        rig.service.has_old_node.store(has_old_node, Ordering::Relaxed);
        rig.service.write("z", "1");
        rig.send("EXISTS a z\n");
        // One of the keys exists at all times, but never the one that is read.
        let mut reply = String::new();
        while reply.is_empty() {
            let is_left = rig.service.held()[0].0 == LEFT;
            let (kept, gone) = if is_left { ("z", "a") } else { ("a", "z") };
            rig.service.write(kept, "1");
            rig.service.delete(gone);
            reply = rig.release(0);
        }
        assert_eq!(reply, ":1\r\n");
    }
}

/// The values of `KEYS` at one moment.
type Values = [Option<u32>; 6];

/// Returns the words of the reply to a read of the keys at `places`, which is a GET if there is only one.
fn reply_at(values: &Values, places: &[usize]) -> String {
    let bulk = |at: &usize| values[*at].map_or(" $-1".to_owned(), |value| format!(" $4 {value}"));
    let header = if places.len() > 1 {
        format!(" *{}", places.len())
    } else {
        String::new()
    };
    header + &places.iter().map(bulk).collect::<String>()
}

#[test]
fn pipelined_reads_show_moments_in_order_beside_writes_and_splits() {
    for seed in 0..400 {
        let mut draws = Draws(seed);
        let mut below = |end: usize| draws.below(end as u64) as usize;
        let mut rig = held();
        let reads: Vec<Vec<usize>> = (0..12)
            .map(|_| (0..[1, 1, 2, 4][below(4)]).map(|_| below(6)).collect())
            .collect();
        let command = |places: &Vec<usize>| {
            let keys: Vec<_> = places.iter().map(|at| KEYS[*at]).collect();
            format!(
                "{} {}\n",
                if keys.len() > 1 { "MGET" } else { "GET" },
                keys.join(" ")
            )
        };
        let mut replies = rig.send(&reads.iter().map(command).collect::<String>());
        let mut moments: Vec<Values> = vec![[None; 6]];
        let mut borders = vec!["b", "i", "z"];
        while !rig.service.held().is_empty() {
            for _ in 0..below(3) {
                let mut values = moments[moments.len() - 1];
                let at = below(6);
                values[at] = (below(3) > 0).then_some(1000 + moments.len() as u32);
                match values[at] {
                    Some(value) => rig.service.write(KEYS[at], &value.to_string()),
                    None => rig.service.delete(KEYS[at]),
                }
                moments.push(values);
            }
            if let Some(border) = borders.pop_if(|_| below(20) == 0) {
                rig.service.split(border.as_bytes());
            }
            let at = below(rig.service.held().len());
            replies += &rig.release(at);
        }
        let mut left = format!(" {}", words(&replies));
        let mut earliest = 0;
        for places in &reads {
            let explains = |values: &Values| left.starts_with(&reply_at(values, places));
            let found = moments[earliest..].iter().position(explains);
            earliest +=
                found.unwrap_or_else(|| panic!("seed {seed}: no moment explains{left} for {places:?}"));
            left.drain(..reply_at(&moments[earliest], places).len());
        }
        assert_eq!(
            (rig.turn(), rig.session.held()),
            (String::new(), 0),
            "seed {seed}"
        );
    }
}

#[test]
fn another_client_sees_a_prefix_of_a_pipeline_at_all_times() {
    for seed in 0..100 {
        let mut draws = Draws(seed);
        let mut rig = held();
        let keys: Vec<String> = (0..12)
            .map(|at| format!("{}{at}", KEYS[draws.below(6) as usize]))
            .collect();
        let write = |key: &String| match draws.below(3) {
            0 => format!("APPEND {key} x\n"),
            1 => format!("RPUSH {key} x\n"),
            _ => format!("INCR {key}\n"),
        };
        let mut replies = rig.send(&keys.iter().map(write).collect::<String>());
        while !rig.service.held().is_empty() {
            // The test's service does not store the answers of transactions across ranges.
            if draws.below(8) == 0 && !rig.service.peek(0).0.target.is_atomic() {
                rig.service.lose_answer(0);
            }
            if let Some(at) =
                (!rig.service.held().is_empty()).then(|| draws.below(rig.service.held().len() as u64))
            {
                rig.service.release(at as usize);
            }
            replies += &rig.turn();
            let exists: Vec<bool> = keys.iter().map(|key| rig.service.exists(key)).collect();
            assert!(
                exists.is_sorted_by(|one, next| one >= next),
                "seed {seed}: {exists:?}"
            );
        }
        assert_eq!(replies, ":1\r\n".repeat(keys.len()), "seed {seed}");
    }
}
