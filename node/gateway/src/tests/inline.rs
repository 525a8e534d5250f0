//! Tests the short programs that run on the thread of their connection.

use super::*;
use flotilla_kv::query::multi_get::MultiGet;
use flotilla_router::service::{Request, Service};
use multiraft::Ticket;
use std::sync::atomic::Ordering;
use std::time::Instant;

const INCREMENT: &str = "EVAL \"return redis.call('incr', KEYS[1])\" 1";

/// A function that sees each request before it runs.
type Hook = Box<dyn FnMut(&MemoryService, &Request) + Send>;

/// A service that calls a hook, and records the threads that have submitted writes.
struct Watched {
    memory: Arc<MemoryService>,
    hook: Mutex<Hook>,
    writers: Mutex<Vec<std::thread::ThreadId>>,
}

impl Service for Watched {
    fn submit(&self, request: Request, ticket: Ticket) {
        (self.hook.lock())(&self.memory, &request);
        if request.kind == Kind::Write {
            self.writers.lock().push(std::thread::current().id());
        }
        self.memory.submit(request, ticket);
    }

    fn confirm(&self, leader: flotilla_router::service::LeaderTerm, ticket: Ticket) {
        self.memory.confirm(leader, ticket);
    }

    fn group_of(&self, key: &[u8]) -> GroupId {
        self.memory.group_of(key)
    }

    fn ranges(&self) -> Vec<flotilla_range::view::RangeRoute> {
        self.memory.ranges()
    }

    fn layout(&self) -> u64 {
        self.memory.layout()
    }
}

impl Watched {
    /// Returns a session whose node has run each of `scripts` once, and so has cached it.
    async fn start(scripts: &[&str]) -> (Rig, Arc<Watched>) {
        flotilla_router::turn::enable_on_this_thread();
        let memory = Arc::new(MemoryService::new(&[b"m"]));
        let service = Arc::new(Watched {
            memory: memory.clone(),
            hook: Mutex::new(Box::new(|_, _| {})),
            writers: Mutex::default(),
        });
        let node = Node::new(service.clone(), RespOptions::default());
        let mut rig = Rig::connect(memory, node, Ipv4Addr::LOCALHOST, None);
        // The first inline run also creates the thread's engine and compiles the script, which may take too long.
        for script in scripts.iter().chain(scripts) {
            run(&mut rig, &format!("{script} first")).await;
        }
        service.writers.lock().clear();
        (rig, service)
    }

    /// Returns, for each write since the last call, whether this thread has submitted it.
    fn inline_writes(&self) -> Vec<bool> {
        let writers = std::mem::take(&mut *self.writers.lock());
        writers
            .iter()
            .map(|id| *id == std::thread::current().id())
            .collect()
    }
}

/// Sends `command`, and returns its replies once no command is left.
async fn run(rig: &mut Rig, command: &str) -> String {
    rig.begin(&format!("{command}\n"));
    let deadline = Instant::now() + Duration::from_secs(20);
    while !rig.session.is_idle() {
        assert!(Instant::now() < deadline, "{command} has no reply");
        end_turn().await;
        for (number, outcome) in std::mem::take(&mut *rig.answers.0.lock()) {
            rig.session.on_answer(number, outcome);
        }
        rig.session.advance();
    }
    words(&rig.turn())
}

/// Repeats `attempt` until it returns a result. A busy machine can stop a short script, which then runs on a thread.
async fn undisturbed<T>(attempt: impl AsyncFn() -> Option<T>) -> T {
    for _ in 0..200 {
        if let Some(result) = attempt().await {
            return result;
        }
    }
    panic!("the scripts never ran inline");
}

#[tokio::test]
async fn the_short_scripts_of_a_turn_share_one_entry_and_need_no_thread() {
    undisturbed(async || {
        let (first, service) = Watched::start(&[INCREMENT]).await;
        let mut rigs = [first.beside(100), first.beside(101), first.beside(102)];
        for (rig, key) in rigs.iter_mut().zip(["a", "b", "a"]) {
            rig.begin(&format!("{INCREMENT} {key}\n"));
        }
        end_turn().await;
        assert_eq!(rigs.map(|mut rig| words(&rig.turn())), [":1", ":1", ":2"]);
        (service.inline_writes() == [true]).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_script_that_is_long_or_needs_its_node_runs_once_on_a_thread() {
    for body in [
        "for i = 1, 3000000 do end",
        "local large = string.rep('x', 4000000)",
        "redis.call('publish', 'news', 'x')",
    ] {
        let script = format!("EVAL \"local n = redis.call('incr', KEYS[1]) {body} return n\" 1");
        let (mut rig, service) = Watched::start(&[&script]).await;
        assert_eq!(run(&mut rig, &format!("{script} a")).await, ":1");
        assert_eq!(service.inline_writes(), [false], "{body}");
    }
}

#[tokio::test]
async fn a_single_long_command_leaves_the_thread_of_its_connection() {
    let (mut rig, service) = Watched::start(&[]).await;
    run(&mut rig, "SADD s x").await;
    let own = std::thread::current().id();
    let has_left = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let flag = has_left.clone();
    *service.hook.lock() = Box::new(move |_, _| {
        flag.fetch_or(std::thread::current().id() != own, Ordering::Relaxed);
    });
    let script = "EVAL \"return redis.pcall('srandmember', KEYS[1], -5000)\" 1 s";
    for command in ["MULTI\nSRANDMEMBER s -5000\nEXEC", script, script] {
        let reply = run(&mut rig, command).await;
        assert_eq!(reply.matches("$1 x").count(), 5000, "{reply:.200}");
        assert!(has_left.swap(false, Ordering::Relaxed), "{command}");
    }
}

#[tokio::test]
async fn an_inline_script_runs_again_after_a_conflict() {
    let scenario = async || {
        let (mut rig, service) = Watched::start(&[INCREMENT]).await;
        let mut is_first = true;
        *service.hook.lock() = Box::new(move |memory, request| {
            if request.kind == Kind::Write && std::mem::take(&mut is_first) {
                memory.write("a", "10");
            }
        });
        let reply = run(&mut rig, &format!("{INCREMENT} a")).await;
        service.inline_writes()[0].then_some(reply)
    };
    let replies = with_and_without(Check::InlineConflict, async || undisturbed(scenario).await).await;
    assert_eq!(replies, [":11", ":1"]);
}

#[tokio::test]
async fn an_inline_script_runs_again_if_its_reads_are_not_confirmed() {
    let script = "EVAL_RO \"return redis.call('get', KEYS[1])\" 1";
    // Returns `true` if the reply is the value that a deposed leader has read.
    let is_stale = async || {
        let (mut rig, service) = Watched::start(&[script]).await;
        service.memory.write("a", "old");
        service
            .memory
            .failing_confirmations
            .store(usize::MAX, Ordering::SeqCst);
        let mut reads = 0;
        *service.hook.lock() = Box::new(move |memory, _| {
            reads += 1;
            if reads == 2 {
                memory.write("a", "new");
            }
        });
        run(&mut rig, &format!("{script} a")).await == "$3 old"
    };
    // A busy machine can move the script to a thread, which has its own check.
    let is_ever_stale = async || {
        let mut was_stale = false;
        for _ in 0..10 {
            was_stale |= is_stale().await;
        }
        was_stale
    };
    assert_eq!(
        with_and_without(Check::InlineConfirmation, is_ever_stale).await,
        [false, true]
    );
}

#[tokio::test]
async fn reads_of_idle_keys_in_several_ranges_write_nothing() {
    let union = "EVAL \"return redis.call('sunion', KEYS[1], KEYS[2])\" 2";
    let (mut rig, service) = Watched::start(&[]).await;
    for key in ["a", "z"] {
        run(&mut rig, &format!("SADD {key} x")).await;
    }
    // The service of these tests runs a request for several ranges without a transaction, so it must get none.
    *service.hook.lock() = Box::new(|memory, request| {
        let keys = flotilla_kv::txn::footprint::Footprint::of_request(request.step());
        assert!(!keys.extent().spans_ranges(|key| memory.group_of(key)));
    });
    service.inline_writes();
    for command in [
        "SINTER a z",
        "SUNION a absent y z",
        &format!("{union} a z"),
        &format!("{union} a y"),
    ] {
        assert_eq!(run(&mut rig, command).await, "*1 $1 x", "{command}");
    }
    assert!(
        run(&mut rig, "MULTI\nSCARD a\nGET y\nEXEC")
            .await
            .ends_with("*2 :1 $-1")
    );
    assert!(
        run(&mut rig, "MULTI\nGET b\nGET y\nEXEC")
            .await
            .ends_with("*2 $-1 $-1")
    );
    assert!(service.inline_writes().is_empty());
}

#[tokio::test]
async fn a_read_of_several_ranges_takes_locks_if_a_key_keeps_coming_and_going() {
    let retries = with_and_without(Check::AbsentKeys, async || {
        let (mut rig, service) = Watched::start(&[]).await;
        run(&mut rig, "SADD z x").await;
        service.inline_writes();
        let count = std::sync::atomic::AtomicUsize::new(0);
        *service.hook.lock() = Box::new(move |memory, request| {
            if MultiGet::decode(&request.payload).is_ok() && count.fetch_add(1, Ordering::Relaxed) % 2 == 1 {
                memory.write("a", "here");
                memory.delete("a");
            }
        });
        assert_eq!(run(&mut rig, "SUNION a z").await, "*1 $1 x");
        // After a failed check, the keys are checked with locks.
        !service.inline_writes().is_empty()
    })
    .await;
    assert_eq!(retries, [true, false]);
}
