//! A conformance suite for the admission and the calls of a [`Network`].
//!
//! Nothing may be delivered unless both nodes have admitted each other, and a final rejection must reach the
//! rejected node. A call must be delivered at most once and answered exactly once.

use super::probe::{DROP, HOLD, Probe, REFUSED, REJECTED};
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::network::Lane;
use crate::parts::{CallFault, Network};
use crate::types::NodeId;
use bytes::Bytes;

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);

/// Runs all conformance checks for admission and calls.
///
/// `network` returns a new network for node 1 or node 2, which can reach the other one at its address. The
/// suite closes a node's network before it asks for the next one.
///
/// # Panics
///
/// Panics if the network fails a check.
pub fn links_suite<N: Network>(mut network: impl FnMut(NodeId) -> N) {
    calls_are_delivered_once_and_answered(Probe::pair(&mut network));
    a_slow_call_delays_no_other(Probe::pair(&mut network));
    a_banned_node_is_rejected(Probe::pair(&mut network));
    a_closed_network_delivers_nothing(Probe::pair(&mut network));
    for introduction in [REFUSED, REJECTED] {
        for dialer in [ONE, TWO] {
            a_refused_node_exchanges_nothing(&mut network, introduction, dialer);
        }
    }
    a_restarted_node_is_admitted_again(&mut network);
}

#[track_caller]
fn assert_not_sent(from: &Probe, to: NodeId) {
    let outcome = from.call(to, "not sent").outcome();
    assert!(
        matches!(outcome, Err(CallFault::NotSent(_))),
        "a call without a link ended with {outcome:?}"
    );
}

fn calls_are_delivered_once_and_answered([one, two]: [Probe; 2]) {
    for (from, to) in [(&one, &two), (&two, &one)] {
        let introduction = to.record().admitted.get(&from.node).cloned();
        assert_eq!(
            introduction,
            Some(from.node.to_string().into()),
            "both sides must call `admit`"
        );
        for round in 0..10 {
            let payloads = (0..10).map(|call| Bytes::from(format!("call {round}.{call}")));
            let calls: Vec<_> = payloads
                .map(|payload| (from.call(to.node, payload.clone()), payload))
                .collect();
            for (call, payload) in calls {
                assert_eq!(call.outcome(), Ok(payload), "a call must get its own reply");
            }
        }
        let senders: Vec<NodeId> = to.record().calls.iter().map(|call| call.0).collect();
        assert_eq!(senders.len(), 100, "each call must be delivered once");
        assert_eq!(senders, [from.node; 100]);
    }
    let largest = Bytes::from(b"0123456".repeat(PAYLOAD_BYTES_MAX / 7 + 1)).slice(..PAYLOAD_BYTES_MAX);
    assert!(
        one.call(TWO, largest.clone()).outcome() == Ok(largest),
        "the largest call must be answered"
    );
    assert_eq!(one.call(TWO, DROP).outcome(), Err(CallFault::Lost));
    assert_not_sent(&one, NodeId(77));
}

fn a_slow_call_delays_no_other([one, two]: [Probe; 2]) {
    let slow = one.call(TWO, HOLD);
    two.wait("the slow call", |record| !record.held.is_empty());
    assert_eq!(one.call(TWO, "fast").outcome(), Ok("fast".into()));
    let reply = two.record().held.remove(0);
    reply("late".into());
    assert_eq!(slow.outcome(), Ok("late".into()));
}

fn a_banned_node_is_rejected([one, two]: [Probe; 2]) {
    one.record().banned.insert(TWO);
    one.network.remove_peer(TWO);
    two.wait("the rejection of a banned node", |record| {
        record.rejected.is_some()
    });
    assert_not_sent(&one, TWO);
    assert_not_sent(&two, ONE);
}

fn a_closed_network_delivers_nothing([one, two]: [Probe; 2]) {
    two.network.close();
    assert_not_sent(&two, ONE);
    one.send(TWO, Lane::Control, "too late");
    assert!(one.call(TWO, "too late").outcome().is_err());
    let record = two.record();
    assert!(
        record.frames.is_empty() && record.calls.is_empty(),
        "traffic was delivered after `close`"
    );
}

/// Checks that node 1 refuses node 2 if only `dialer` knows the other node's address.
fn a_refused_node_exchanges_nothing<N: Network>(
    network: &mut impl FnMut(NodeId) -> N,
    introduction: &str,
    dialer: NodeId,
) {
    let one = Probe::open(network(ONE), ONE, "welcome");
    let two = Probe::open(network(TWO), TWO, introduction);
    let (from, to) = if dialer == ONE { (&one, &two) } else { (&two, &one) };
    from.dial(to);
    one.wait("the admission of node 2", |record| {
        record.refusals + record.links > 0
    });
    if introduction == REJECTED {
        two.wait("the final rejection", |record| record.rejected.is_some());
    }
    for (from, to) in [(&one, &two), (&two, &one)] {
        from.send(to.node, Lane::Control, "not admitted");
        assert_not_sent(from, to.node);
    }
    for probe in [&one, &two] {
        let record = probe.record();
        assert_eq!(record.links, 0, "a link came up without admission");
        assert!(
            record.frames.is_empty() && record.calls.is_empty(),
            "traffic was delivered without admission"
        );
    }
    assert_eq!(one.record().rejected, None);
    let is_rejected = two
        .record()
        .rejected
        .as_ref()
        .map(|why| why.contains(introduction));
    assert_eq!(
        is_rejected,
        (introduction == REJECTED).then_some(true),
        "only final rejections are reported"
    );
}

fn a_restarted_node_is_admitted_again<N: Network>(network: &mut impl FnMut(NodeId) -> N) {
    let [one, two] = Probe::pair(network);
    let unanswered = one.call(TWO, HOLD);
    two.wait("the call", |record| !record.held.is_empty());
    let links = one.record().links;
    let held = two.record().held.pop();
    drop((two, held));
    let two = Probe::open(network(TWO), TWO, "restarted");
    one.dial(&two);
    assert_eq!(unanswered.outcome(), Err(CallFault::Lost));
    one.wait("a link to the restarted node", |record| record.links > links);
    assert_eq!(one.record().admitted[&TWO], b"restarted");
    assert_eq!(one.call(TWO, "again").outcome(), Ok("again".into()));
    assert_eq!(
        two.record().calls,
        [(ONE, "again".into())],
        "a call must not be repeated after a restart"
    );
}
