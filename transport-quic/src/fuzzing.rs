//! Entry points for fuzzing the decoders of this crate.
//!
//! Each function takes arbitrary bytes and returns whether they were valid input. It panics if a decoder
//! violates an invariant. Fuzzers call these functions, and so do the tests that replay the inputs which
//! fuzzers found.

use crate::framing::PartialMessage;
use crate::hello::{Hello, Identity, Purpose, StreamKind, WIRE_VERSIONS};
use crate::identity::{ClusterId, certified_or_shared_name, cluster_of};
use bytes::Bytes;
use multiraft::NodeId;
use rustls::pki_types::CertificateDer;

/// The longest message that `frames` accepts. The limit is low, so that fuzzers reach it often.
const LENGTH_MAX: usize = 1 << 10;

/// Parses a stream of length-prefixed messages, both whole and in chunks. The first byte of `data` selects
/// the chunk size. Returns `true` if the remaining bytes are a sequence of complete messages.
///
/// # Panics
///
/// Panics if the result depends on how the stream is divided into chunks, which is a bug in the decoder.
pub fn frames(data: &[u8]) -> bool {
    let Some((step, stream)) = data.split_first() else {
        return false;
    };
    let whole = cut_all(std::iter::once(stream));
    let pieces = cut_all(stream.chunks(1 + usize::from(*step)));
    assert_eq!(whole, pieces, "a stream reads the same however it arrives");
    whole.1 == Some(true)
}

/// Returns the messages in `pieces`, and whether the last one is complete. The second value is `None` if a
/// length prefix was rejected.
fn cut_all<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> (Vec<Bytes>, Option<bool>) {
    let mut message = PartialMessage::default();
    let mut found = Vec::new();
    for piece in pieces {
        let mut chunk = Bytes::copy_from_slice(piece);
        loop {
            match message.take_from(&mut chunk, &(2..=LENGTH_MAX)) {
                Ok(Some(whole)) => found.push(whole),
                Ok(None) => break,
                Err(_) => return (found, None),
            }
        }
        assert!(chunk.is_empty(), "what is not a whole message is kept");
    }
    (found, Some(message.is_empty()))
}

/// Returns seed inputs for [`frames`].
pub fn frames_seeds() -> Vec<Vec<u8>> {
    let message = |length: u8| [&[0, 0, 0, length][..], &vec![length; usize::from(length)]].concat();
    vec![
        vec![0],
        [vec![2], message(2), message(100), message(3)].concat(),
        [vec![255], message(50), message(51)].concat(),
    ]
}

/// Decodes `data` both as a stream header and as a hello message. Returns `true` if it is a valid hello.
///
/// # Panics
///
/// Panics if a decoded value changes when it is encoded again, which is a bug in the codec.
pub fn hello(data: &[u8]) -> bool {
    if let Some(header) = data.first_chunk()
        && let Ok(kind) = StreamKind::parse(*header)
    {
        assert_eq!(kind.header(), *header);
    }
    let Ok(heard) = Hello::decode(Bytes::copy_from_slice(data)) else {
        return false;
    };
    let again = Hello::decode(heard.hello.encode(WIRE_VERSIONS)).expect("what is written can be read");
    assert_eq!(
        again.hello, heard.hello,
        "what is read can be written and read again"
    );
    true
}

/// Returns encoded hello messages as seed inputs for `hello`.
pub fn hello_seeds() -> Vec<Vec<u8>> {
    let hello = |node, to, purpose| {
        let us = Identity {
            cluster: ClusterId([7; 16]),
            node: NodeId(node),
            incarnation: 70_000,
            process: u64::MAX,
            introduction: vec![7; node as u8 as usize],
        };
        Hello::new(&us, NodeId(to), purpose)
            .encode(WIRE_VERSIONS)
            .to_vec()
    };
    vec![hello(1, 2, Purpose::Link), hello(u64::MAX, 300, Purpose::Bulk)]
}

/// Parses `data` as a DER certificate. Returns `true` if it names a node or a client, or is a cluster's CA
/// certificate.
///
/// # Panics
///
/// Panics if the parsed name is empty, which is a bug in the parser.
pub fn certificate(data: &[u8]) -> bool {
    let certificate = CertificateDer::from(data);
    let name = certified_or_shared_name(&certificate);
    if let Ok(name) = &name {
        assert!(!name.to_string().is_empty());
    }
    name.is_ok() | cluster_of(&certificate).is_ok()
}
