//! Pins the bytes of the calls between gateways, which nodes of the previous release send and expect.

use super::Rig;
use crate::clients::directory::{Action, ClientRequest};
use crate::discovery::sentinel;
use crate::discovery::sentinel::assignments::Assignments;
use crate::pubsub::bus::wire::{Batch, Kind, Request};
use crate::pubsub::notifier::wire::Poll;
use crate::scripts;
use crate::{Client, RespOptions};
use bytes::Bytes;
use flotilla_range::interests::changed_key;
use flotilla_router::service::ask_peer;
use multiraft::NodeId;
use std::sync::Arc;
use std::time::Duration;

/// The SHA-1 of the script `return 1`.
const SHA: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

async fn is_answered(rig: &Rig, call: &[u8]) -> bool {
    ask_peer(&*rig.service, NodeId(1), Bytes::copy_from_slice(call))
        .await
        .is_some()
}

#[tokio::test]
async fn every_call_keeps_its_bytes_and_is_answered() {
    let batch = Batch {
        sender: NodeId(2),
        epoch: 0,
        first: 0,
        previous_age: Duration::ZERO,
        messages: Vec::new(),
    };
    let request = ClientRequest {
        action: Action::Kill { caller: 7 },
        filters: Vec::new(),
    };
    let poll = Poll {
        from: 2,
        ..Poll::default()
    };
    let calls: [(Bytes, u8, &[u8]); 12] = [
        (
            Request::Publish(batch).encode(),
            1,
            &[&[2][..], &[0; 31]].concat(),
        ),
        (
            Request::Names(Kind::Pattern, "*".into()).encode(),
            2,
            b"\x01\x01\0\0\0*",
        ),
        (
            Request::Counts(Kind::Shard, vec!["a".into()]).encode(),
            3,
            b"\x02\x01\0\0\0a",
        ),
        (
            Request::Receivers(Kind::Shard, "a".into()).encode(),
            8,
            b"\x02\x01\0\0\0a",
        ),
        (
            scripts::wire::Request::Load("return 1".into()).encode(),
            0x41,
            b"return 1",
        ),
        (
            scripts::wire::Request::Find(SHA.into()).encode(),
            0x40,
            SHA.as_bytes(),
        ),
        (scripts::wire::Request::Flush.encode(), 0x42, b""),
        (sentinel::wire::Request::Poll.encode(), 0x50, b""),
        (sentinel::wire::Request::Fetch.encode(), 0x50, &[1]),
        (
            sentinel::wire::Request::Inform(Assignments::default()).encode(),
            0x50,
            &[2, 0, 0, 0],
        ),
        (request.encode(), 0x51, &[1, 7, 0]),
        (poll.encode(), 0x52, &[2, 0, 0, 0, 0, 0, 0, 0]),
    ];
    let rig = Rig::new(RespOptions::default());
    for (call, tag, body) in calls {
        assert_eq!(call, [&[tag], body].concat());
        assert!(is_answered(&rig, &call).await, "{call:?}");
    }
    assert_eq!(changed_key(b"\x07key"), Some(&b"key"[..]));
    assert!(is_answered(&rig, b"\x07key").await);
}

#[tokio::test]
async fn unknown_and_malformed_calls_fail() {
    let rig = Rig::new(RespOptions::default());
    let calls: [&[u8]; 8] = [&[], &[1], &[6], &[0x42, 0], &[0x50, 0], &[0x51], &[0x52], &[0x53]];
    for call in calls {
        assert!(!is_answered(&rig, call).await, "{call:?}");
    }
}

#[test]
fn a_transaction_lists_the_clients_of_all_nodes() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let mut rig = Rig::new(RespOptions::default());
    let other = Rig::over(Arc::new(rig.service.peer(NodeId(2))), RespOptions::default());
    let address = ([127, 0, 0, 1], 1).into();
    let client = Arc::new(Client::new(42, address, address));
    let _registration = other.node.register(&client);
    assert!(rig.exec("CLIENT LIST").contains("id=42 "));
    let reply = rig.exec(&["CLIENT KILL ID 42"; crate::limits::EXEC_SEPARATE_MAX + 1].join("\n"));
    assert!(
        reply.starts_with("-EXECABORT a transaction may have at most 256"),
        "{reply}"
    );
    assert!(!client.is_dismissed());
    assert_eq!(rig.exec("CLIENT KILL ID 42"), "*1 :1");
    assert!(client.is_dismissed());
}
