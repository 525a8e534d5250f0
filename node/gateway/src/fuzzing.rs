//! The fuzz targets for the Redis protocol, for ACL rules and for the calls of pub/sub.

use crate::clients::directory::{Action, ClientRequest, Filter, Findings};
use crate::discovery::readiness::ClientReadiness;
use crate::discovery::sentinel::assignments::{Assignment, Assignments};
use crate::discovery::sentinel::wire::{self as sentinel, Address, Report};
use crate::peer_call::{addressee, for_tenant};
use crate::protocol::codec::{Decoder, ProtocolError};
use crate::pubsub::bus::wire::{Batch, Kind, Message, Request, Response};
use crate::pubsub::notifier::wire::{Page, Poll};
use crate::quota::eviction::{Ages, AgesRequest};
use crate::scripts;
use bytes::Bytes;
use flotilla_access::{KeyAccess, User, hide_password};
use flotilla_kv::Slice;
use flotilla_kv::database::TenantId;
use flotilla_range::journal::Notice;
use flotilla_router::programs::wire::{ScriptBatch, ScriptCall, ScriptUser};
use multiraft::NodeId;
use std::time::Duration;

type Commands = (Vec<Vec<Vec<u8>>>, Option<ProtocolError>);

/// Checks that a stream decodes to the same commands whether it arrives whole or in pieces. The first byte of
/// `data` sets the size of the pieces. Returns `true` if the stream has no protocol error.
pub fn resp(data: &[u8]) -> bool {
    let Some((step, stream)) = data.split_first() else {
        return false;
    };
    let mut taken = false;
    for trusted in [false, true] {
        let whole = commands(std::iter::once(stream), trusted);
        let pieces = commands(stream.chunks(1 + usize::from(*step)), trusted);
        assert_eq!(whole, pieces, "a stream reads the same however it arrives");
        taken = whole.1.is_none();
    }
    taken
}

/// Decodes a stream that arrives in `pieces`. Returns its commands, and the protocol error that stopped the
/// decoding, if any.
fn commands<'a>(pieces: impl Iterator<Item = &'a [u8]>, trusted: bool) -> Commands {
    let mut decoder = Decoder::default();
    let mut buffer = Vec::new();
    let mut found = Vec::new();
    for piece in pieces {
        buffer.extend_from_slice(piece);
        loop {
            match decoder.decode(&buffer, trusted) {
                Ok(Some(length)) => {
                    let arguments = decoder.arguments(&buffer);
                    found.push(arguments.iter().map(<[u8]>::to_vec).collect());
                    buffer.drain(..length);
                    decoder.next();
                }
                Ok(None) => break,
                Err(error) => return (found, Some(error)),
            }
        }
        let _ = decoder.wanted(buffer.len());
    }
    (found, None)
}

/// Returns the initial inputs for fuzzing the target `resp`.
pub fn resp_seeds() -> Vec<Vec<u8>> {
    let streams: [&[u8]; 7] = [
        b"\x03*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nva\r\nl\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
        b"\x00PING\r\nset k \"a\\x41\\n\" 'b\\'c'\r\n\r\n",
        b"\x05*0\r\n*-1\r\n*1\r\n$4\r\nPING\r\n",
        b"\x01*1\r\n$0\r\n\r\n",
        b"\x02*4\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n$2\r\nNX\r\n",
        b"\x00*2\r\n$4\r\nECHO\r\n$20000\r\nx",
        b"\xff*20\r\n$4\r\nMGET\r\n",
    ];
    streams.iter().map(|stream| stream.to_vec()).collect()
}

/// Applies the space-separated ACL rules in `data` to a new user. Checks that a rejected rule changes nothing,
/// and that the rules which ACL LIST shows recreate the user. Returns `true` if all rules are valid.
pub fn acl_rules(data: &[u8]) -> bool {
    let mut user = User::default();
    let mut is_valid = true;
    for rule in data.split(|byte| *byte == b' ').take(RULES_MAX) {
        let before = user.clone();
        if hide_password(rule).and_then(|rule| user.apply(&rule)).is_err() {
            assert_eq!(user, before, "a rejected rule changes nothing");
            is_valid = false;
        }
    }
    let mut copy = User::default();
    for rule in user.rules().split(' ') {
        copy.apply(rule).expect("the listed rules are valid");
    }
    assert_eq!(copy, user, "the listed rules recreate the user");
    // Scans skip all keys outside these prefixes.
    let prefixes = user.rights.readable_prefixes();
    for key in data.split(|byte| b" ~*".contains(byte)).take(RULES_MAX) {
        let is_covered = prefixes.iter().any(|(prefix, _)| key.starts_with(prefix));
        assert!(is_covered || !user.rights.allows_key(key, KeyAccess::Read));
    }
    is_valid
}

/// The number of rules that `acl_rules` applies. It bounds the time and the memory of one run.
const RULES_MAX: usize = 32;

/// Returns the initial inputs for fuzzing the target `acl_rules`.
pub fn acl_rules_seeds() -> Vec<Vec<u8>> {
    let rules = [
        "on >secret ~app:* &app:* +@all -@dangerous",
        "off nopass %R~a?[b-c]\\* %W~* %RW~k +get -config|set +ACL db=0,15",
        "allkeys resetkeys allchannels resetchannels >a >b <a resetdbs alldbs nocommands reset",
    ];
    rules.map(|rules| rules.as_bytes().to_vec()).into()
}

/// Decodes `data` as a call between two gateways and as a response, and checks that each has only one encoding.
/// Returns `true` if any decoding succeeded.
pub fn pubsub_call(data: &[u8]) -> bool {
    let data = Bytes::copy_from_slice(data);
    let request = Request::decode(data.clone()).inspect(|request| assert_eq!(request.encode(), data));
    let response = Response::decode(data.clone()).inspect(|response| assert_eq!(response.encode(), data));
    let script = scripts::wire::Request::decode(&data).inspect(|request| assert_eq!(request.encode(), data));
    request.is_some() || response.is_some() || script.is_some()
}

/// Returns the initial inputs for fuzzing the target `pubsub_call`.
pub fn pubsub_call_seeds() -> Vec<Vec<u8>> {
    let message = Message {
        kind: Kind::Shard,
        channel: "news".into(),
        payload: "text".into(),
    };
    let batch = Batch {
        sender: NodeId(2),
        epoch: 9,
        first: 70,
        previous_age: Duration::from_millis(5),
        messages: vec![(Duration::from_micros(30), message); 2],
    };
    let names = vec![Bytes::from("a"), Bytes::from("bc")];
    let seeds = [
        Request::Publish(batch).encode(),
        Request::Names(Kind::Pattern, "n*".into()).encode(),
        Request::Counts(Kind::Channel, names.clone()).encode(),
        Response::Counts(vec![0, 3]).encode(),
        Response::Names(names).encode(),
        Response::TooLarge.encode(),
        scripts::wire::Request::Load("return 1".into()).encode(),
        scripts::wire::Request::Flush.encode(),
        Request::Receivers(Kind::Shard, "news".into()).encode(),
    ];
    seeds.map(Vec::from).into()
}

/// Decodes `data` as a gateway's report, as a call for it or for the assignments, and as those assignments. Returns
/// `true` if it is one of them.
pub fn sentinel_report(data: &[u8]) -> bool {
    let report = Report::decode(data)
        .inspect(|report| assert_eq!(Report::decode(&report.encode()).as_ref(), Some(report)));
    let call = sentinel::Request::decode(data)
        .inspect(|call| assert_eq!(sentinel::Request::decode(&call.encode()).as_ref(), Some(call)));
    let table = Assignments::decode(data)
        .inspect(|table| assert_eq!(Assignments::decode(&table.encode()).as_ref(), Some(table)));
    report.is_some() || call.is_some() || table.is_some()
}

/// Returns the initial inputs for fuzzing the target `sentinel_report`.
pub fn sentinel_report_seeds() -> Vec<Vec<u8>> {
    let report = |readiness, has_cluster_mode| Report {
        readiness,
        addresses: [Address::parse("node1:6380"), None],
        unused: vec!["mymaster".to_owned()],
        has_cluster_mode,
        digest: 7,
    };
    let mut table = Assignments::default();
    table.assign(Assignment::Services(5), NodeId(2), 9);
    table.assign(Assignment::Slots(63), NodeId(3), 9);
    table.renew_name("shop", 9);
    let seeds = [
        report(ClientReadiness::Ready, false).encode(),
        report(ClientReadiness::Reserve, false).encode(),
        report(ClientReadiness::CutOff("no leader".to_owned()), false).encode(),
        report(ClientReadiness::Ready, true).encode(),
        table.encode(),
        sentinel::Request::Inform(table).encode(),
    ];
    seeds.map(Vec::from).into()
}

/// Decodes `data` as the calls for CLIENT, journals and caches, as their responses, as the address of a tenant, and
/// as delegated scripts. Returns
/// `true` if it is one of them.
pub fn gateway_call(data: &[u8]) -> bool {
    fn round_trip<T: PartialEq + std::fmt::Debug>(
        data: &[u8],
        decode: fn(&[u8]) -> Option<T>,
        encode: fn(&T) -> Bytes,
    ) -> bool {
        decode(data)
            .inspect(|value| assert_eq!(decode(&encode(value)).as_ref(), Some(value)))
            .is_some()
    }
    [
        round_trip(data, ClientRequest::decode, ClientRequest::encode),
        round_trip(data, Findings::decode, Findings::encode),
        round_trip(data, Poll::decode, Poll::encode),
        round_trip(data, Page::decode, Page::encode),
        round_trip(data, AgesRequest::decode, AgesRequest::encode),
        round_trip(data, Ages::decode, Ages::encode),
        addressee(&Bytes::copy_from_slice(data))
            .filter(|(tenant, _)| !tenant.is_default())
            .inspect(|(tenant, call)| assert_eq!(for_tenant(*tenant, call.clone()), data))
            .is_some(),
        ScriptBatch::decode(data)
            .inspect(|batch| assert_eq!(ScriptBatch::decode(&batch.encode()).as_ref(), Some(batch)))
            .is_some(),
    ]
    .contains(&true)
}

/// Returns the initial inputs for fuzzing the target `gateway_call`.
pub fn gateway_call_seeds() -> Vec<Vec<u8>> {
    let request = ClientRequest {
        action: Action::Kill { caller: 7 },
        filters: vec![Filter::Ids(vec![1, 2]), Filter::User("u".to_owned())],
    };
    let page = Page {
        notices: vec![
            Notice::Gap,
            Notice::Change("a".into()),
            Notice::Event("set".into(), "a".into()),
        ],
        ..Page::default()
    };
    let range_gap = Page {
        notices: vec![Notice::RangeGap {
            start: "a".into(),
            end: Some("m".into()),
        }],
        ..Page::default()
    };
    let scripts = ScriptBatch {
        timeout_ms: 500,
        is_mixed: false,
        users: vec![ScriptUser {
            name: "u",
            rules: Some("~a* +@all".to_owned()),
        }],
        calls: vec![ScriptCall {
            user: 0,
            client: ([127, 0, 0, 1], 1).into(),
            database: 0.into(),
            is_resp3: true,
            keys: 1,
            arguments: ["eval", "return 1", "1", "a"]
                .map(|word| Slice(word.as_bytes()))
                .into(),
        }],
    };
    [
        request.encode(),
        Findings::default().encode(),
        Poll::default().encode(),
        page.encode(),
        scripts.encode().into(),
        range_gap.encode(),
        AgesRequest(vec![7, u32::MAX]).encode(),
        for_tenant(TenantId(3), request.encode()),
    ]
    .map(Vec::from)
    .into()
}
