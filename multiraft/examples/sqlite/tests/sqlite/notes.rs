//! Tests the service whose log and state are both in the store.

use crate::cluster::{Cluster, FOUNDERS, until};
use serde_json::json;

const PROGRAM: &str = env!("CARGO_BIN_EXE_notes");

/// Returns the text of note `number`. The first note is larger than one request between nodes.
fn text(number: u64) -> String {
    number.to_string().repeat(if number == 0 { 1_200_000 } else { 1 })
}

#[test]
fn acknowledged_writes_survive_a_killed_leader_a_snapshot_and_a_restart_of_all() {
    let mut cluster = Cluster::new(PROGRAM);
    let write =
        |cluster: &Cluster, id, number| cluster.ok(id, &format!("PUT /notes/{number}"), &text(number));
    let check = |cluster: &Cluster, id, count| {
        for number in 0..count {
            let found = cluster.ok(id, &format!("GET /notes/{number}"), "");
            assert!(found == text(number), "note {number} is wrong");
        }
    };
    FOUNDERS.into_iter().for_each(|id| cluster.start_founder(id));
    for number in 0..10 {
        write(&cluster, number % 3 + 1, number);
    }

    let killed = cluster.leader();
    cluster.kill(killed);
    let survivors: Vec<u64> = FOUNDERS.into_iter().filter(|id| *id != killed).collect();
    for number in 10..20 {
        write(&cluster, survivors[0], number);
    }
    check(&cluster, survivors[1], 20);

    // No running node has the log of the first notes any more, so node 4 can only get them in a snapshot.
    for &id in &survivors {
        let compact = || cluster.ok(id, "POST /compact", "").as_u64();
        until("the log is truncated", || compact().filter(|index| *index >= 20));
    }
    cluster.start(4, &survivors[..1], &[]);
    cluster.ok(survivors[0], "PUT /members/4", "");
    write(&cluster, 4, 20);

    cluster.kill_all();
    FOUNDERS.into_iter().for_each(|id| cluster.start_founder(id));
    cluster.start(4, &[], &[]);
    check(&cluster, killed, 21);

    // With the founders removed, the reads show the state of node 4.
    for id in FOUNDERS {
        cluster.ok(4, &format!("DELETE /members/{id}"), "");
    }
    assert_eq!(cluster.ok(4, "GET /members", "")["voters"], json!([4]));
    check(&cluster, 4, 21);
}

#[test]
fn a_second_process_cannot_use_the_same_file() {
    let mut cluster = Cluster::new(PROGRAM);
    // The lock must hold both for a new file and for an existing one.
    for _ in 0..2 {
        cluster.start(1, &[], &[]);
        cluster.wait_until_serving(1);
        let second = cluster.command(1).output().unwrap();
        let message = String::from_utf8_lossy(&second.stderr);
        assert_eq!(second.status.code(), Some(1));
        assert!(
            message.contains("raft-1.db is in use by another process"),
            "{message}"
        );
        cluster.kill(1);
    }
}
