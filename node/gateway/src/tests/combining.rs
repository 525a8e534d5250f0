//! Tests the log entries that the writes of several connections share.

use super::*;
use flotilla_kv::Failure;
use flotilla_kv::answer::failed;

/// Returns one session for each of `commands`, which have all arrived in one turn. The service holds their requests.
async fn in_one_turn(commands: &[&str]) -> Vec<Rig> {
    flotilla_router::turn::enable_on_this_thread();
    let first = Rig::new(RespOptions::default());
    first.service.write("high", "word");
    first.service.hold();
    let mut rigs = Vec::from_iter((0..commands.len()).map(|at| first.beside(100 + at as u64)));
    for (rig, command) in rigs.iter_mut().zip(commands) {
        rig.begin(&format!("{command}\n"));
    }
    end_turn().await;
    rigs
}

/// Answers all requests, and returns the replies of each session.
async fn replies(rigs: &mut [Rig]) -> Vec<String> {
    let mut replies = vec![String::new(); rigs.len()];
    loop {
        for (rig, reply) in rigs.iter_mut().zip(&mut replies) {
            *reply += &rig.turn();
        }
        end_turn().await;
        if rigs[0].service.held().is_empty() {
            return replies.iter().map(|reply| words(reply)).collect();
        }
        rigs[0].service.release(0);
    }
}

#[tokio::test]
async fn a_turn_makes_one_entry_for_each_range() {
    let mut rigs = in_one_turn(&[
        "INCR a",
        "SET z 1",
        "INCR a\nLPUSH l x y",
        "INCR high",
        "HSET zz f v",
        "LPUSH a x",
    ])
    .await;
    let mut held = rigs[0].service.held();
    held.sort_by_key(|(group, _)| *group);
    assert_eq!(held, [(LEFT, Kind::Write), (RIGHT, Kind::Write)]);
    let replies = replies(&mut rigs).await;
    assert_eq!(replies[..3], [":1", "+OK", ":2 :2"]);
    assert!(replies[3].starts_with("-ERR value is not an integer") && replies[5].starts_with("-WRONGTYPE"));
    assert_eq!(replies[4], ":1");
}

#[tokio::test]
async fn a_lone_client_does_not_wait_for_the_end_of_a_turn() {
    let mut rigs = in_one_turn(&["INCR a"]).await;
    assert_eq!(replies(&mut rigs).await, [":1"]);
    rigs[0].begin("INCR a\n");
    assert_eq!(rigs[0].service.held().len(), 1);
}

#[tokio::test]
async fn the_writes_of_a_returned_entry_continue_on_their_own() {
    let returns =
        [Failure::Locked, Failure::WrongRange, Failure::NeedsProgram].map(|it| Outcome::Answered(failed(it)));
    for outcome in returns.into_iter().chain([Outcome::Refused(Refusal::NoSpace)]) {
        let mut rigs = in_one_turn(&["INCR a", "INCR b\nINCR b", "INCR c"]).await;
        assert!(!rigs[0].service.peek(0).0.target.waits());
        rigs[0].service.refuse(0, outcome);
        assert_eq!(rigs[0].service.held().len(), 3);
        assert!(rigs[0].service.peek(1).0.target.waits());
        assert_eq!(replies(&mut rigs).await, [":1", ":1 :2", ":1"]);
    }
}

#[tokio::test]
async fn a_lost_response_repeats_no_write_and_fails_none() {
    for has_taken_effect in [true, false] {
        let mut rigs = in_one_turn(&["LPUSH a x", "LPUSH a y", "INCR b"]).await;
        if has_taken_effect {
            rigs[0].service.lose_answer(0);
        } else {
            rigs[0].service.refuse(0, Outcome::Unknown);
        }
        assert_eq!(replies(&mut rigs).await, [":1", ":2", ":1"]);
    }
}

#[tokio::test]
async fn a_withdrawn_write_is_left_out_and_the_others_take_effect() {
    let mut rigs = in_one_turn(&["INCR a", "INCR b", "INCR c"]).await;
    rigs[1]
        .answers
        .1
        .store(true, std::sync::atomic::Ordering::Relaxed);
    let (_, is_wanted) = rigs[0].service.peek(0);
    assert!(!is_wanted);
    rigs[0].service.refuse(0, Outcome::Refused(Refusal::Overloaded));
    let replies = replies(&mut rigs).await;
    assert_eq!([&replies[0], &replies[2]], [":1", ":1"]);
    assert!(!rigs[0].service.exists("b"));
}

#[tokio::test]
async fn an_unknown_outcome_stays_unknown_for_every_write() {
    let [sound, seeded] = with_and_without(Check::CombinedOutcome, async || {
        let mut rigs = in_one_turn(&["INCR a", "INCR b"]).await;
        rigs[0].service.lose_answer(0);
        rigs[0]
            .service
            .refuse(0, Outcome::Refused(Refusal::NotLeader(None)));
        replies(&mut rigs).await
    })
    .await;
    assert!(
        sound.iter().all(|reply| reply.starts_with("-UNKNOWN")),
        "{sound:?}"
    );
    assert_eq!(seeded, [":2", ":2"]);
}
