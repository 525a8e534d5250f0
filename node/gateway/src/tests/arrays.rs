//! Tests the limits of arrays that a comparison with Redis cannot show.

use super::*;
use std::sync::atomic::Ordering;

#[test]
fn no_command_creates_an_array_beside_an_old_node() {
    let mut rig = Rig::new(RespOptions::default());
    rig.expect(&[("ARSET a 0 x", ":1")]);
    rig.service.has_old_node.store(true, Ordering::Relaxed);
    for command in [
        "ARSET b 0 x\n",
        "EVAL \"return redis.pcall('restore', 'b', 0, redis.call('dump', 'a'))\" 0\n",
    ] {
        let reply = rig.send(command);
        assert!(reply.contains("until all nodes are upgraded"), "{reply}");
    }
    rig.expect(&[("EXISTS b", ":0")]);
}

#[test]
fn a_regular_expression_is_charged_for_the_tables_of_its_groups() {
    let mut rig = Rig::new(RespOptions::default());
    rig.expect(&[("ARSET a 0 x", ":1"), ("ARGREP a - + RE (x)|a{12000}", "*1 :0")]);
    let reply = rig.send(&format!("ARGREP a - + RE {}a{{12000}}\n", "()".repeat(1000)));
    assert!(reply.starts_with("-ERR"), "{reply}");
}
