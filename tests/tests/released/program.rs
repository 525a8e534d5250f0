//! An external program, which is only compiled. It implements every trait of the crates with the methods that
//! 0.1.0 required, and constructs every value that such a program needs. A new method without a default body,
//! or a new field, would break it.
#![allow(dead_code, deprecated)]

use bytes::Bytes;
use multiraft::bulk::{Bulk, BulkReceiver, BulkSink, BulkSource};
use multiraft::{
    AnswerSink, BulkOutcome, Clock, Completion, CompletionSink, CutId, Doorbell, Entry, EntryId,
    FetchRequest, GroupId, GroupRow, Index, Instant, LogBatch, Membership, NodeId, Offspring, Options,
    Outcome, Outgoing, Queried, RaftNetwork, RaftStorage, ReplicaId, Restored, RestoredGroup, Room,
    SnapshotHead, SnapshotReader, SnapshotStaging, SnapshotWriter, Space, Staged, StagingId, Stamp,
    StateMachine, Ticket, WorkerOptions,
};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The type that implements all the traits.
#[derive(Debug)]
struct Outsider;

fn never<T>() -> T {
    unreachable!("this program is only compiled")
}

impl RaftStorage for Outsider {
    fn submit(&mut self, _: LogBatch) {}
    fn fetch(&mut self, _: FetchRequest) {}
    fn truncate(&mut self, _: GroupId, _: Index) {}
    fn cut_wanted(&mut self) -> Option<CutId> {
        None
    }
    fn freeze(&mut self, _: CutId, _: Vec<GroupRow>) {}
    fn room(&self) -> Room {
        Room {
            log_bytes: 0,
            memory_bytes: 0,
            space: Space::Ample,
        }
    }
    fn may_bear(&self, _: GroupId, _: ReplicaId) -> bool {
        true
    }
    fn is_settled(&self, _: GroupId) -> bool {
        true
    }
}

impl StateMachine for Outsider {
    fn apply(&mut self, _: GroupId, _: &[Entry], _: &mut Vec<Bytes>) {}
    fn query(&mut self, _: GroupId, query: &Bytes, _: Stamp) -> Queried {
        Queried::Answer(query.clone())
    }
    fn clock(&self, _: GroupId) -> Stamp {
        Stamp(0)
    }
    fn freeze(&mut self, _: CutId) {}
    fn descriptor(&self, _: GroupId) -> Bytes {
        Bytes::new()
    }
    fn open(&mut self, _: GroupId, _: &Bytes, _: EntryId) {}
    fn install(&mut self, _: GroupId, _: &Bytes, _: EntryId) {}
}

impl RaftNetwork for Outsider {
    fn send(&self, _: Outgoing) {}
}

impl CompletionSink for Outsider {
    fn complete(&self, _: Completion) {}
}

impl SnapshotReader for Outsider {
    fn open(&mut self) -> Result<SnapshotHead, String> {
        Ok(SnapshotHead {
            snapshot: EntryId::new(1, 1),
            membership: Membership::default(),
            descriptor: Bytes::new(),
        })
    }
    fn next(&mut self) -> Result<Option<Bytes>, String> {
        Ok(None)
    }
}

impl SnapshotStaging for Outsider {
    fn stage(&self) -> Result<Box<dyn SnapshotWriter>, String> {
        Ok(Box::new(Outsider))
    }
}

impl SnapshotWriter for Outsider {
    fn piece(&mut self, _: Bytes) -> Result<(), String> {
        Ok(())
    }
    fn finish(self: Box<Self>) -> Result<Box<dyn Staged>, String> {
        Ok(self)
    }
}

impl Staged for Outsider {
    fn hand_over(self: Box<Self>) -> StagingId {
        StagingId(1)
    }
}

impl Clock for Outsider {
    fn now(&self) -> Instant {
        Instant(0)
    }
    fn stamp(&self) -> Stamp {
        Stamp(0)
    }
}

impl AnswerSink for Outsider {
    fn answer(&self, _: u64, _: Outcome) {}
}

impl Doorbell for Outsider {
    fn ring(&self) {}
}

impl BulkSource for Outsider {
    fn next(&mut self) -> Result<Option<Bytes>, String> {
        Ok(None)
    }
    fn ended(self: Box<Self>, _: BulkOutcome) {}
}

impl BulkSink for Outsider {
    fn begin(&self, _: NodeId, _: Bytes) -> Result<Box<dyn BulkReceiver>, String> {
        Ok(Box::new(Outsider))
    }
}

impl BulkReceiver for Outsider {
    fn piece(&mut self, _: Bytes) -> Result<(), String> {
        Ok(())
    }
    fn finish(self: Box<Self>) -> Result<Bytes, String> {
        Ok(Bytes::new())
    }
}

impl multiraft::host::Observer for Outsider {
    fn on_turn(&self, _: usize, _: &multiraft::Turn, _: &multiraft::Counters) {}
}

impl store_redb::Disk for Outsider {
    fn bytes(&self) -> io::Result<u64> {
        Ok(0)
    }
    fn read_at(&self, _: u64, _: &mut [u8]) -> io::Result<()> {
        Ok(())
    }
    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
    fn write_durable(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
    fn set_len(&self, _: u64) -> io::Result<()> {
        Ok(())
    }
    fn clear(&self, _: Range<u64>) -> io::Result<()> {
        Ok(())
    }
    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
    fn space(&self) -> io::Result<store_redb::DiskSpace> {
        Ok(store_redb::DiskSpace { free: 1, used: 1 })
    }
}

impl transport_quic::FrameSink for Outsider {
    fn deliver(&self, _: NodeId, _: Bytes) {}
}

impl transport_quic::CallSink for Outsider {
    fn call(&self, _: NodeId, payload: Bytes, reply: transport_quic::Reply) {
        reply.send(payload);
    }
}

impl transport_quic::ClientSink for Outsider {
    fn call(&self, _: &Arc<transport_quic::Client>, payload: Bytes, reply: transport_quic::Reply) {
        reply.send(payload);
    }
}

impl transport_quic::Gate for Outsider {
    fn admit(&self, _: NodeId, _: u64, _: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

fn groups() -> (RestoredGroup, Offspring) {
    let restored = Restored {
        hard_state: never(),
        truncated: EntryId::new(0, 0),
        membership: Membership::of_voters([(ReplicaId(1), NodeId(1))]),
        entries: Vec::new(),
        commit: Index(0),
        applied: Index(0),
        checkpointed: Index(0),
    };
    let group = RestoredGroup {
        group: GroupId(1),
        replica: ReplicaId(1),
        restored,
        descriptor: Bytes::new(),
        after: None,
    };
    let offspring = Offspring {
        group: GroupId(2),
        membership: Membership::default(),
        descriptor: Bytes::new(),
        at: Index(1),
    };
    (group, offspring)
}

fn requests(number: u64) -> (Ticket, Bulk) {
    let ticket = Ticket {
        sink: Arc::new(Outsider),
        number,
    };
    let bulk = Bulk {
        to: NodeId(1),
        header: Bytes::new(),
        source: Box::new(Outsider),
    };
    (ticket, bulk)
}

fn options() -> WorkerOptions {
    WorkerOptions {
        replica: Options {
            leases: true,
            ..Options::default()
        },
        ..WorkerOptions::default()
    }
}

fn host(intake: multiraft::host::Intake, restored: Vec<RestoredGroup>) -> multiraft::host::Host {
    let part = multiraft::host::WorkerParts {
        storage: Outsider,
        machine: Outsider,
        restored,
    };
    multiraft::host::Host::start(intake, Arc::new(Outsider), vec![part], &options(), Arc::new(()))
}

fn transport(credentials: transport_quic::Credentials) -> (transport_quic::Config, transport_quic::Sinks) {
    let config = transport_quic::Config {
        credentials,
        incarnation: 1,
        listen: never(),
        peers: BTreeMap::new(),
        secret: [0; 32],
        introduction: Vec::new(),
        options: transport_quic::Options::default(),
    };
    let sinks = transport_quic::Sinks {
        frames: Arc::new(Outsider),
        calls: Arc::new(Outsider),
        clients: Arc::new(Outsider),
        bulk: Arc::new(multiraft::NoBulk),
        gate: Arc::new(transport_quic::OpenGate),
    };
    (config, sinks)
}

fn store(path: &std::path::Path) -> store_redb::Opened {
    let identity = store_redb::Identity {
        cluster: store_redb::ClusterId([1; 16]),
        node: NodeId(1),
    };
    let opened = store_redb::Store::open(path, identity, store_redb::Options::new(1));
    opened.expect("a file of this version")
}

fn order() -> flotilla_client::SplitOrder {
    flotilla_client::SplitOrder {
        range: None,
        generation: None,
        keys: Vec::new(),
        parts: None,
        dry_run: true,
        by: None,
    }
}
