//! Tests the limits on the memory of all native clients.

use super::*;
use flotilla_service::memory::Charge;

const MIB: usize = 1 << 20;

fn put(value: &[u8]) -> Request<'_> {
    Request::Put {
        key: Slice(b"k"),
        value: Slice(value),
    }
}

/// Sends a response of 1 MiB to `request`, and returns what the transport receives.
fn respond(gateway: &Gateway, session: &Arc<Session>, request: Request<'_>) -> Option<Bytes> {
    let mut frame = bytes::BytesMut::new();
    let (sender, receiver) = mpsc::channel();
    Envelope::new(1000, Action::Request(request)).encode_frame_in(Version::Two, 1, &mut frame);
    let request = frame.freeze().slice(flotilla_client::protocol::HEAD_BYTES..);
    CheckedReply::new(ReplySender(sender), session, &request, &gateway.native.0.memory)
        .send(vec![1; MIB].into());
    receiver.try_recv().ok()
}

#[test]
fn at_the_limit_of_the_node_only_connections_that_hold_little_get_large_responses() {
    let gateway = Gateway::new();
    let own = &gateway.session;
    let other = &session(&gateway.guard, "other");
    let memory = &gateway.native.0.memory;
    let length = |session, request| respond(&gateway, session, request).map(|response| response.len());
    // This leaves a reserve for a connection that holds 1 MiB.
    let _others = Charge::new(memory, memory.limit() / 8 * 7 - 3 * MIB);
    let unread = respond(&gateway, own, get(b"k")).expect("a response");
    assert_eq!(unread.len(), MIB);

    let rejection = respond(&gateway, own, get(b"k")).expect("a response");
    let overloaded = "Rejected(Refused(Overloaded))";
    assert_eq!(
        shown(&Response::read(&rejection).expect("a response")),
        overloaded
    );
    assert_eq!(gateway.ask(put(&[1; 300])), overloaded);
    assert_eq!(gateway.ask(put(b"small")), "Done");
    assert_eq!(length(own, put(b"v")), Some(MIB));

    let rest = Charge::new(memory, memory.limit() - memory.held());
    assert_eq!(length(own, put(b"v")), None);
    assert!(Charge::admit(memory, &other.usage, MIB / 4).is_some());
    drop(rest);
    drop(unread);
    assert_eq!(length(own, get(b"k")), Some(MIB));
}
