//! Entry points for fuzzing the decoders of [`CustomNetwork`](super::CustomNetwork).

use super::stream::{Assembler, decode_reply, encode_reply};
use super::wire::{Body, BulkId, Channel, Hello, Process, Request, Response, Step};
use crate::types::NodeId;
use bytes::Bytes;

/// Decodes `data` as a request and as a response, and returns `true` if it is either. The checksum is
/// corrected first, so that mutated inputs reach the fields.
///
/// # Panics
///
/// Panics if a valid message changes when it is encoded and decoded again, which is a bug in the codec.
pub fn message(data: &[u8]) -> bool {
    let mut data = data.to_vec();
    if let Some((prefix, rest)) = data.split_at_mut_checked(8) {
        prefix[4..].copy_from_slice(&crc32fast::hash(rest).to_le_bytes());
    }
    let data = Bytes::from(data);
    let request = Request::decode(data.clone());
    let response = Response::decode(data);
    if let Ok(decoded) = &request {
        assert_eq!(Request::decode(decoded.encode()), request);
    }
    if let Ok((id, decoded)) = &response {
        assert_eq!(Response::decode(decoded.encode(*id)), response);
    }
    request.is_ok() || response.is_ok()
}

/// Returns a valid encoding of each kind of request and response.
pub fn message_seeds() -> Vec<Vec<u8>> {
    let bytes = || Bytes::from_static(b"bytes");
    let process = Process {
        id: 7,
        introduction: bytes(),
    };
    let hello = Hello {
        cluster: "cluster".to_owned(),
        to: NodeId(2),
        attempt: 3,
        process: process.clone(),
    };
    let bulk = |step| Body::Bulk(BulkId { slot: 1, number: 2 }, step);
    let requests = [
        Body::Hello(hello),
        Body::Reject("words".to_owned()),
        Body::Ping,
        Body::Batch(Channel::Calls, 4, bytes()),
        Body::Poll(5),
        bulk(Step::Begin(bytes())),
        bulk(Step::Pieces(1, vec![bytes(), bytes()])),
        bulk(Step::Finish(2)),
        bulk(Step::Wait(2)),
        bulk(Step::Cancel),
    ];
    let responses = [
        Response::refused("words"),
        Response::Welcome(6, process),
        Response::Done,
        Response::Replies(bytes()),
        Response::Busy,
        Response::BulkTaken(bytes()),
        Response::BulkRefused("words".to_owned()),
    ];
    let requests = requests.map(|body| {
        Request {
            id: 9,
            from: NodeId(1),
            session: 6,
            body,
        }
        .encode()
    });
    let responses = responses.map(|response| response.encode(9));
    requests.into_iter().chain(responses).map(Vec::from).collect()
}

/// Decodes `data` as the start of a stream of replies, and returns `true` if it is valid.
///
/// # Panics
///
/// Panics if the result depends on how the stream is divided into batches.
pub fn stream(data: &[u8]) -> bool {
    let decode = |batch_bytes: usize| -> Result<Vec<_>, String> {
        let mut assembler = Assembler::default();
        let mut replies = Vec::new();
        for batch in data.chunks(batch_bytes) {
            let deliver = |message| decode_reply(message).map(|reply| replies.push(reply));
            assembler.feed(assembler.offset(), Bytes::copy_from_slice(batch), deliver)?;
        }
        Ok(replies)
    };
    let whole = decode(usize::MAX);
    assert_eq!(decode(3), whole);
    whole.is_ok()
}

/// Returns a valid stream of replies.
pub fn stream_seeds() -> Vec<Vec<u8>> {
    let replies = [None, Some(Bytes::from_static(b"reply"))].map(|payload| encode_reply(1, payload).concat());
    vec![
        replies
            .map(|reply| [&(reply.len() as u32).to_le_bytes()[..], &reply].concat())
            .concat(),
    ]
}
