//! Tests leased reads with a real store, router and Redis gateway. The tests play the worker and its clock.

use crate::{Port, RespOptions};
use bytes::Bytes;
use flotilla_kv::spans::protocol::{Action, Write};
use flotilla_kv::{self as kv, Condition, Lifetime, Query, Slice, Span, StringCommand};
use flotilla_range::apply::Machine;
use flotilla_range::apply::testing::{GROUP, UncachedGroup, entries, name, put};
use flotilla_range::seams::Check;
use flotilla_router::requests::{Requests, Wiring};
use flotilla_router::service::{
    DirectReads, Kind, Request, Service, Source, Target, callback_ticket, oneshot_ticket,
};
use flotilla_telemetry::metrics::Api;
use multiraft::internal::{Event, LeasedReads, Relocations};
use multiraft::{Instant, NodeId, Outcome, Payload, Queried, ReadPolicy, StateMachine, Timestamp};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const MS: u64 = 1_000_000;
const LEASE_MS: u64 = 200;

thread_local! {
    /// The function that runs when a read on this thread next asks for the time.
    static ON_CLOCK: Cell<Option<Box<dyn FnOnce()>>> = const { Cell::new(None) };
}

/// A node that holds the lease of `GROUP` for `LEASE_MS`. The key `fresh` is in its memtable.
struct Leader {
    group: UncachedGroup,
    service: Arc<dyn Service>,
    /// The events that would wake the worker.
    inbox: Receiver<Event>,
    now_ms: Arc<AtomicU64>,
    next_index: u64,
}

impl Leader {
    fn new() -> Leader {
        let group = UncachedGroup::new();
        let (sender, inbox) = channel();
        let watch = group.machine.watch();
        let requests = Requests::unattended(Wiring {
            node: NodeId(1),
            incarnation: 1,
            view: watch.view.clone(),
            push: Arc::new(move |_, event| sender.send(event).unwrap()),
            call: Arc::new(|_, _, _| unreachable!("there is no other node")),
            metrics: watch.metrics.clone(),
            slow: Arc::default(),
            traces: vec![Arc::default()],
            worker_of: Arc::new(|_| 0),
            now: Arc::new(std::time::Instant::now),
        });
        let now_ms = Arc::new(AtomicU64::new(0));
        let clock = now_ms.clone();
        requests.use_leases(watch.leases.clone(), move || {
            ON_CLOCK.take().into_iter().for_each(|hook| hook());
            Instant(clock.load(Ordering::Relaxed) * MS)
        });
        watch.expiries.wall.ahead(Instant(0), Timestamp(1000));
        let mut leader = Leader {
            group,
            service: requests.service(Api::Resp),
            inbox,
            now_ms,
            next_index: 1000,
        };
        leader.apply(put("fresh", 500));
        leader
    }

    fn apply(&mut self, command: Bytes) {
        let machine = &mut self.group.machine;
        machine.set_lease(GROUP, None);
        machine.apply(GROUP, &entries(self.next_index, [command]), &mut Vec::new());
        machine.set_lease(GROUP, Some(multiraft::Lease::until(Instant(LEASE_MS * MS))));
        self.next_index += 1;
    }

    /// Returns `true` if a leased read of `key` at the time `now_ms` has an answer.
    fn serves(&self, key: &str, now_ms: u64) -> bool {
        self.now_ms.store(now_ms, Ordering::Relaxed);
        let key = Slice(key.as_bytes());
        let mut reads = DirectReads::default();
        let answer = self.service.try_read(&Query::Get { key }, &mut reads);
        self.service
            .finish_reads(Source::default(), reads, 0, callback_ticket(drop));
        answer.is_some()
    }

    /// Starts a gateway on a runtime with one thread, and connects to it. It runs while the returned sender exists.
    fn connect(
        &self,
    ) -> (
        tokio::runtime::Runtime,
        TcpStream,
        tokio::sync::watch::Sender<bool>,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let client = runtime
            .block_on(TcpStream::connect(listener.local_addr().unwrap()))
            .unwrap();
        let handshake = None;
        let (stop, stopped) = tokio::sync::watch::channel(false);
        let ports = vec![Port { listener, handshake }];
        let service = self.service.clone();
        runtime.spawn(crate::serve(ports, service, RespOptions::default(), stopped));
        (runtime, client, stop)
    }

    /// Reads `key` as the worker does, which brings its row into the cache.
    fn query(&mut self, key: &str) -> Queried {
        self.group.machine.query(GROUP, &get(key), Timestamp(1000))
    }
}

fn get(key: &str) -> Bytes {
    let key = Slice(key.as_bytes());
    Query::Get { key }.encode()
}

#[test]
fn a_pipelined_get_allocates_at_most_once_and_wakes_no_worker() {
    const DEPTH: usize = 16;
    const ROUNDS: usize = 100;
    let mut leader = Leader::new();
    let key = Slice(&flotilla_kv::database::key(1, b"other"));
    let value = Slice(&[7; 500]);
    leader.apply(StringCommand::Put { key, value }.encode());
    leader.query(&name(0));
    // The gateway and its client both run on this thread, whose allocations are counted.
    let (runtime, mut client, _stop) = leader.connect();
    let expected = [&b"$500\r\n"[..], &[7; 500], b"\r\n"].concat().repeat(DEPTH);
    let mut replies = vec![0; expected.len()];
    for (database, key) in [(0, "fresh"), (0, &name(0)), (1, "other")] {
        runtime.block_on(async {
            client
                .write_all(format!("SELECT {database}\r\n").as_bytes())
                .await
                .unwrap();
            client.read_exact(&mut [0; b"+OK\r\n".len()]).await.unwrap();
        });
        let commands = format!("*2\r\n$3\r\nGET\r\n${}\r\n{key}\r\n", key.len()).repeat(DEPTH);
        let mut exchange = async || {
            client.write_all(commands.as_bytes()).await.unwrap();
            let read = tokio::time::timeout(Duration::from_secs(20), client.read_exact(&mut replies));
            read.await.unwrap().unwrap();
            assert_eq!(replies, expected);
        };
        let round = |_| allocation_counter::measure(|| runtime.block_on(exchange())).count_total;
        let mut counts: Vec<u64> = (0..ROUNDS).map(round).collect();
        // The median leaves out the growth of buffers and the gateway's periodic tasks.
        counts.sort_unstable();
        assert!(counts[ROUNDS / 2] <= DEPTH as u64, "{key}: {counts:?}");
    }
    assert_eq!(leader.inbox.try_iter().count(), 0);
}

#[test]
fn a_pipeline_of_long_reads_yields_its_thread_early() {
    const DEPTH: usize = 500;
    let mut leader = Leader::new();
    leader.apply(put("k", 60 << 10));
    let (runtime, mut client, _stop) = leader.connect();
    runtime.block_on(async {
        client.write_all(&b"BITCOUNT k\r\n".repeat(DEPTH)).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), b':');
    });
    // The client shares the gateway's thread, so it has received its first reply after a yield.
    let reads = leader.group.machine.reads_of(GROUP);
    assert!(reads < 100, "{reads} of {DEPTH} reads ran without a pause");
}

#[test]
fn a_submitted_get_has_the_workers_answer_and_counts_as_load() {
    let mut leader = Leader::new();
    let loads = leader.group.machine.watch().loads.clone();
    loads.draw(GROUP, std::time::Instant::now());
    let request = Request::new(
        Target::Key("fresh".into()),
        Kind::Read,
        get("fresh"),
        Duration::ZERO,
    );
    let (ticket, mut outcome) = oneshot_ticket();
    leader.service.submit(request, ticket);
    assert_eq!(leader.group.machine.reads_of(GROUP), 1);
    assert_eq!(loads.take_drawn(GROUP)[0].first, "fresh");
    let Ok(Outcome::Answered(answer)) = outcome.try_recv() else {
        panic!("the read was not answered at once")
    };
    assert_eq!(leader.query("fresh"), Queried::Answer(answer));
}

#[test]
fn a_read_that_must_lock_its_keys_does_not_use_the_lease() {
    let leader = Leader::new();
    let read = kv::MultiGet {
        keys: vec![Slice(b"fresh")],
        values: true,
    };
    let is_answered = |target: fn(Bytes) -> Target| {
        let request = Request::new(target("fresh".into()), Kind::Read, read.encode(), Duration::ZERO);
        let (ticket, mut outcome) = oneshot_ticket();
        leader.service.submit(request, ticket);
        matches!(outcome.try_recv(), Ok(Outcome::Answered(_)))
    };
    assert!(is_answered(Target::Key) && !is_answered(Target::Keys));
}

#[test]
fn a_lease_is_renewed_once_before_it_expires() {
    let leader = Leader::new();
    assert!(leader.serves("fresh", LEASE_MS / 2) && leader.inbox.try_recv().is_err());
    assert!(leader.serves("fresh", LEASE_MS - 2) && leader.serves("fresh", LEASE_MS - 1));
    let events = Vec::from_iter(leader.inbox.try_iter());
    assert!(matches!(events[..], [Event::Read { policy, .. }] if policy == ReadPolicy::Confirmed));
    assert!(!leader.serves("fresh", LEASE_MS));
}

#[test]
fn steady_writes_neither_rebuild_a_lease_nor_count_references() {
    let mut leader = Leader::new();
    // Each published lease is a new allocation, and holds a reference to the range's clock.
    let references = |machine: &Machine| Arc::strong_count(machine.clock_of(GROUP));
    let before = references(&leader.group.machine);
    for round in 1..=3 {
        let lease = multiraft::Lease::until(Instant((LEASE_MS + round) * MS));
        let machine = &mut leader.group.machine;
        let withdrawal = allocation_counter::measure(|| machine.set_lease(GROUP, None));
        assert_eq!(references(machine), before);
        assert!(!leader.serves("fresh", 0));

        let machine = &mut leader.group.machine;
        let log = entries(leader.next_index + round, [put("fresh", 1)]);
        machine.apply(GROUP, &log, &mut Vec::new());
        let renewal = allocation_counter::measure(|| machine.renew_lease(GROUP, &lease));
        assert_eq!(references(machine), before);
        assert_eq!(withdrawal.count_total + renewal.count_total, 0);
        assert!(leader.serves("fresh", LEASE_MS + round - 1) && !leader.serves("fresh", LEASE_MS + round));
    }
}

#[test]
fn a_shorter_lease_replaces_a_longer_one() {
    let mut leader = Leader::new();
    let shorter = multiraft::Lease::until(Instant(10 * MS));
    leader.group.machine.renew_lease(GROUP, &shorter);
    assert!(leader.serves("fresh", 9) && !leader.serves("fresh", 10));
}

#[test]
fn a_lease_is_removed_when_its_replica_leaves_the_worker() {
    let mut leader = Leader::new();
    let released = leader.group.machine.release(GROUP);
    leader.group.machine.adopt(GROUP, released);
    assert!(!leader.serves("fresh", 0));
    leader.apply(put("fresh", 1));
    assert!(leader.serves("fresh", 0));
    let pace = leader.group.machine.clock_of(GROUP).clone();
    let before = Arc::strong_count(&pace);
    leader.group.machine.forget(GROUP);
    assert_eq!(
        Arc::strong_count(&pace),
        before - 3,
        "the replica, its lease and its entry in `Expiries` are gone"
    );
}

/// Returns `true` if a leased read has an answer although the worker runs `meanwhile` just before the row is read.
fn is_answered_despite(meanwhile: fn(&mut Leader)) -> bool {
    let mut leader = Leader::new();
    let range = leader.group.machine.watch().leases.open(GROUP).unwrap();
    meanwhile(&mut leader);
    let length = Query::Length { key: Slice(b"fresh") }.encode();
    let is_valid = range.row(b"fresh").is_some() && range.close(Some(Instant(0))).is_some();
    // A query of several rows must not even see one that was read after the withdrawal.
    assert_eq!(range.answer(&length, &|| Instant(0)).is_some(), is_valid);
    is_valid
}

#[test]
fn a_read_that_overlaps_a_withdrawal_has_no_answer_even_if_the_lease_is_resumed() {
    assert!(is_answered_despite(|_| {}));
    assert!(!is_answered_despite(|leader| leader
        .group
        .machine
        .set_lease(GROUP, None)));
    assert!(!is_answered_despite(|leader| leader.apply(put("fresh", 1))));
}

#[test]
fn uncached_large_and_expired_rows_are_left_to_the_worker() {
    let mut leader = Leader::new();
    // Only a large value is certain to miss, because blocks are also read from the page cache.
    let reader = leader.group.store.reader(0);
    let read_large = || reader.get(GROUP, &kv::state::user_row(b"large"), usize::MAX);
    assert!(read_large().is_err());
    assert_eq!(
        leader.query("large"),
        Queried::Answer(read_large().unwrap().unwrap())
    );
    leader.apply(put("fresh", 100 << 10));
    assert!(!leader.serves("large", 0) && !leader.serves("fresh", 0));
    let set = StringCommand::Set {
        key: Slice(b"brief"),
        value: Slice(b"value"),
        condition: Condition::Always,
        lifetime: Lifetime::After(50),
        get: false,
    };
    leader.apply(set.encode());
    assert!(leader.serves("brief", 49) && !leader.serves("brief", 50));
}

#[tokio::test]
async fn a_write_between_the_keys_of_a_direct_read_discards_its_answers() {
    let is_answered = async || {
        let leader = Rc::new(RefCell::new(Leader::new()));
        let set = StringCommand::Set {
            key: Slice(b"brief"),
            value: Slice(b"value"),
            condition: Condition::Always,
            lifetime: Lifetime::After(50),
            get: false,
        };
        leader.borrow_mut().apply(set.encode());
        let service = leader.borrow().service.clone();
        let read = || service.try_gets(&[Slice(b"brief"), Slice(b"fresh")], &mut DirectReads::default());
        assert!(read().is_some());
        // The first key has a deadline, so its read asks for the time.
        let writer = leader.clone();
        ON_CLOCK.set(Some(Box::new(move || writer.borrow_mut().apply(put("fresh", 1)))));
        read().is_some()
    };
    assert_eq!(
        super::with_and_without(Check::Sequence, is_answered).await,
        [false, true]
    );
}

#[test]
fn a_key_stays_expired_if_a_later_entry_has_an_earlier_timestamp() {
    let mut leader = Leader::new();
    // The two entries below purge too few keys to reach the last one.
    let keys = Vec::from_iter((0..=2 * kv::limits::PURGE_KEYS_MAX).map(name));
    for key in &keys {
        let key = Slice(key.as_bytes());
        let lifetime = Lifetime::After(100);
        leader.apply(StringCommand::Touch { key, lifetime }.encode());
    }
    let last = keys.last().unwrap();
    assert!(leader.serves(last, 0));
    let mut batch = entries(leader.next_index, [put("a", 1), put("b", 1)]);
    batch[0].payload = Payload::Noop(Timestamp(1500));
    let machine = &mut leader.group.machine;
    machine.set_lease(GROUP, None);
    machine.apply(GROUP, &batch, &mut Vec::new());
    machine.set_lease(GROUP, Some(multiraft::Lease::until(Instant(LEASE_MS * MS))));
    assert_eq!(leader.query(last), Queried::Answer(kv::Answer::Nil.encode()));
    assert!(!leader.serves(last, 0));
}

#[test]
fn a_fence_an_unconfirmed_clock_and_a_closed_store_end_leased_reads() {
    let fence = |leader: &mut Leader| {
        let action = Action::Fence {
            restore: "test",
            version_min: 0,
            may_have_keys: true,
        };
        let span = Span::ALL.into();
        leader.apply(Write { span, action }.encode());
    };
    let doubt = |leader: &mut Leader| leader.group.machine.watch().expiries.wall.mark_unconfirmed();
    for change in [fence, doubt] {
        let mut leader = Leader::new();
        assert!(leader.serves("fresh", 0));
        change(&mut leader);
        assert!(!leader.serves("fresh", 0));
    }
    let leader = Leader::new();
    leader.group.store.close();
    let answers = leader
        .service
        .try_gets(&[Slice(b"fresh")], &mut DirectReads::default());
    assert_eq!(answers, None);
}
