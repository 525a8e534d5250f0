//! Tests that a fatal error stops only the node.

use super::*;
use crate::node::FatalKind;
use bytes::Bytes;

#[tokio::test]
async fn a_panic_fails_all_calls_and_leaves_no_half_applied_command() {
    let mut cluster = Cluster::of(1);
    let raft = cluster.raft(1).with_timeout(Duration::MAX);
    raft.found(ids([1])).await.unwrap();
    cluster.note(1, "first").await;
    let session = raft.session();
    assert_eq!(session.write(note("second")).await, Ok(2));
    assert_eq!(cluster.nodes[&1].fatal_error(), None);

    assert_eq!(raft.write(Command::Panic).await, Err(Error::Unknown));
    assert!(cluster.stopped(1).await.contains("the diary is torn"));
    assert_eq!(cluster.nodes[&1].fatal_error().unwrap().kind, FatalKind::Panic);
    assert!(matches!(raft.read(None).await, Err(Error::Stopped(_))));
    assert!(matches!(
        session.write(note("third")).await,
        Err(Error::Stopped(_))
    ));
    cluster.stop(1);
    assert_eq!(cluster.disks[&1].state(GROUP), None, "no checkpoint was taken");

    // The command is still in the log, so the next start meets it again.
    cluster.start(1);
    assert!(cluster.stopped(1).await.contains("the diary is torn"));
}

#[tokio::test]
async fn a_command_that_cannot_be_decoded_is_returned_to_the_program() {
    let cluster = Cluster::of(2);
    cluster.raft(1).found(ids([1])).await.unwrap();
    let host = cluster.nodes[&1].shared.rafts.of(GROUP);
    tokio::select! {
        _ = host.write(Bytes::from_static(&[99])) => panic!("the entry has no response"),
        why = cluster.stopped(1) => assert!(why.contains("cannot apply committed entry"), "{why}"),
    }
    assert_eq!(cluster.nodes[&1].fatal_error().unwrap().kind, FatalKind::Machine);
    // Other nodes learn that the stopped node did nothing, instead of getting `Unknown` from it for ever.
    let other = cluster.raft(2).with_timeout(BRIEFLY);
    while other.write(note("a")).await == Err(Error::Unknown) {}
}
