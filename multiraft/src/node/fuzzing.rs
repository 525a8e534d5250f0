//! Entry points for fuzzing the builder's decoders. Each returns `true` if its input is valid, and panics only
//! if it finds a bug.

use super::adapter::sessions::Session;
use super::calls::{Goal, Miss, ReplicaReport, Request, Trace, pack, pack_attempt, unpack, unpack_attempt};
use super::catalog::CatalogCommand;
use super::codec::{decode, decode_command, encode_plain};
use super::database::snapshots::Preamble;
use super::entry::{self, Sequence, import_entry};
use super::exact_decoder::decode_exact;
use super::export_format::{Decoder, Encoder, Head};
use super::placement::survey::NodeReport;
use super::roster::{Introduction, Known};
use super::waits::{WAIT_MAX, pack_with_wait, wait_of};
use super::write_lists::{ForwardedWrite, Outcomes};
use super::{Adapter, Context, Error, Machine, framing};
use crate::machine::StateMachine;
use crate::parts::{Rows, Visit};
use crate::storage::CutId;
use crate::types::{Entry, EntryId, GroupId, Index, NodeId, Payload, Term, Timestamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Bound;

const GROUP: GroupId = GroupId(1);

/// Decodes `data` as a call between nodes, as the reply to one, and as the report in such a reply.
pub fn call(data: &[u8]) -> bool {
    let data = Bytes::copy_from_slice(data);
    let reply = unpack_attempt(&data);
    if let Ok(body) = &reply {
        let _ = decode::<ReplicaReport>(body);
        let _ = decode::<NodeReport>(body);
        let _ = Outcomes::decode(body);
        let _ = decode::<Vec<Trace>>(body);
    }
    let Ok((request, body)) = unpack::<Request>(&data) else {
        return !matches!(reply, Err(Miss::Failed(Error::Unknown)));
    };
    if let Some(writes) = ForwardedWrite::decode_all(&body) {
        let mut list = Vec::new();
        writes.iter().for_each(|write| write.encode(&mut list));
        assert_eq!(list, body);
    }
    let packed = pack(&request, &body);
    let (again, rest) = unpack::<Request>(&packed).expect("a packed call can be unpacked");
    assert_eq!(pack(&again, &rest), packed);
    assert_eq!(wait_of(&packed), WAIT_MAX);
    let limit = wait_of(&data);
    assert_eq!(wait_of(&pack_with_wait(&request, limit, &body)), limit);
    true
}

/// Returns valid inputs for [`call`].
pub fn call_seeds() -> Vec<Vec<u8>> {
    let voters = Request::SetVoters(GROUP, [NodeId(1), NodeId(2)].into(), Goal::Gone);
    let requests = [
        Request::Write(GROUP),
        voters,
        Request::Learn(known()),
        Request::LastRecord,
    ];
    let replies = [
        Ok("body".into()),
        Err(Miss::Leader(NodeId(2))),
        Err(Error::NoSpace.into()),
    ];
    let calls = requests.iter().map(|request| pack(request, b"body"));
    let report = pack_attempt(&Ok(encode_plain(&ReplicaReport::default()).into()));
    calls
        .chain(replies.iter().map(pack_attempt))
        .chain([report, pack(&Request::Bind(GROUP, [NodeId(1)].into()), &[])])
        .map(Vec::from)
        .collect()
}

fn known() -> Known {
    let mut introduction = Introduction::new([7; 16], (3, 9), "127.0.0.1:7001".to_owned(), 1 << 20);
    introduction.starts = vec![(3, 0x0102_0304)]; // A seed must not contain a random process ID.
    Known {
        met: [(NodeId(1), introduction)].into(),
        heard: [(NodeId(1), 12)].into(),
        ..Known::default()
    }
}

/// Decodes `data` as a roster, an introduction or a command for the catalog, and compares its disks with a fixed roster.
pub fn roster(data: &[u8]) -> bool {
    let ours = known();
    if let Ok(told) = decode::<Introduction>(data) {
        let _ = ours.check(NodeId(1), &told);
        return true;
    }
    if decode_command::<CatalogCommand>(data).is_ok() {
        return true;
    }
    // The fields of a roster also serve as those of a command.
    let _ = decode_command::<Known>(data);
    let theirs = decode::<Known>(data);
    if let Some(exact) = decode_exact::<Known>(data) {
        let general = theirs.as_ref().map(encode_plain);
        assert_eq!(general, Ok(encode_plain(&exact)), "the two decoders agree");
    }
    theirs
        .map(|theirs| theirs.check(NodeId(1), &ours.met[&NodeId(1)]))
        .is_ok()
}

/// Returns valid inputs for [`roster`].
pub fn roster_seeds() -> Vec<Vec<u8>> {
    vec![encode_plain(&known()), encode_plain(&known().met[&NodeId(1)])]
}

/// Decodes `data` as the file of an export, the row of a session, or the preamble of a database's copy.
pub fn stored(data: &[u8]) -> bool {
    if let Ok(mut decoder) = Decoder::new(data) {
        return std::iter::from_fn(|| decoder.next().transpose()).all(|block| block.is_ok());
    }
    let preamble = Preamble::decode(data).map(Preamble::encode);
    let again = preamble.or_else(|| Some(Session::decode(Bytes::copy_from_slice(data))?.encode()));
    again.inspect(|again| assert_eq!(again, data)).is_some()
}

fn export() -> Vec<u8> {
    let head = Head {
        id: 5,
        index: 9,
        clock: 1,
    };
    let mut encoder = Encoder::new(Vec::new(), head).expect("it is in memory");
    encoder.put(b"rkey", b"value").expect("it is in memory");
    encoder.finish().expect("it is in memory")
}

/// Returns valid inputs for [`stored`].
pub fn stored_seeds() -> Vec<Vec<u8>> {
    let mut session = vec![1; 16];
    framing::push(&mut session, b"answer");
    vec![
        export(),
        Preamble { index: 9, bytes: 100 }.encode().into(),
        session,
    ]
}

/// Decodes `data` as a batch of entries, and applies those that a leader would accept. The state must survive
/// a checkpoint.
pub fn entries(data: &[u8]) -> bool {
    let Some(mut payloads) = framing::split(&Bytes::copy_from_slice(data)) else {
        return false;
    };
    payloads.retain(|payload| Adapter::<Words>::check(&mut vec![payload.clone()]).is_ok());
    let mut adapter = Adapter::new(Box::new(MapRows::default()), |_| Words);
    adapter.open(GROUP, &Bytes::new(), EntryId::ZERO);
    for (index, payload) in (1..).zip(&payloads) {
        let entry = Entry {
            id: EntryId {
                term: Term(1),
                index: Index(index),
            },
            payload: Payload::Command(Timestamp(index), payload.clone()),
        };
        adapter.apply(GROUP, &[entry], &mut Vec::new());
    }
    adapter.freeze(CutId(1));
    adapter.load(GROUP).expect("a checkpoint can be loaded");
    !payloads.is_empty()
}

/// Returns valid inputs for [`entries`].
pub fn entries_seeds() -> Vec<Vec<u8>> {
    let command = Adapter::<Words>::command(&"word".to_owned()).expect("it can be encoded");
    let session = entry::session_id(EntryId {
        term: Term(1),
        index: Index(1),
    });
    let mut sequenced = Vec::new();
    Sequence {
        session,
        number: 0,
        oldest: 0,
    }
    .write(&mut sequenced);
    sequenced.extend_from_slice(&command);
    let of_session = vec![
        entry::OPEN_ENTRY,
        sequenced.into(),
        entry::close_entry(session),
        command,
    ];
    let file = export();
    let mut decoder = Decoder::new(&file[..]).expect("it is intact");
    let blocks = std::iter::from_fn(|| decoder.next().expect("it is intact"));
    let of_import = blocks
        .map(|(number, block)| import_entry(5, number, &block))
        .collect();
    let list = |payloads: Vec<Bytes>| {
        let mut list = Vec::new();
        payloads
            .iter()
            .for_each(|payload| framing::push(&mut list, payload));
        list
    };
    vec![list(of_session), list(of_import)]
}

/// A machine that stores each word as a row, and accepts any saved state.
#[derive(Serialize, Deserialize)]
struct Words;

impl Machine for Words {
    type Command = String;
    type Answer = u64;
    type Query = ();
    type Found = ();

    fn apply(&mut self, word: String, context: &mut Context<'_>) -> u64 {
        context.put(word, "");
        context.index()
    }

    fn query(&self, (): (), _: &Context<'_>) {}

    fn load(&mut self, _: &[u8]) -> Result<(), super::Cause> {
        Ok(())
    }
}

/// The rows of one group, in memory.
#[derive(Default)]
struct MapRows(BTreeMap<Vec<u8>, Bytes>);

impl Rows for MapRows {
    fn get(&self, _: GroupId, key: &[u8]) -> Option<Bytes> {
        self.0.get(key).cloned()
    }

    fn scan(&self, _: GroupId, start: &[u8], end: &[u8], visit: &mut Visit<'_>) {
        let mut within = self
            .0
            .range::<[u8], _>((Bound::Included(start), Bound::Excluded(end)));
        let _ = within.try_for_each(|(key, value)| visit(key, value));
    }

    fn put(&mut self, _: GroupId, key: &[u8], value: Bytes) {
        self.0.insert(key.to_vec(), value);
    }

    fn delete(&mut self, _: GroupId, key: &[u8]) {
        self.0.remove(key);
    }

    fn freeze(&mut self, _: CutId, _: &[(GroupId, EntryId)]) {}

    fn install(&mut self, _: GroupId) {}

    fn forget(&mut self, _: GroupId) {}
}
