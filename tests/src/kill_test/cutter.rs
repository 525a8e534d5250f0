//! Splits ranges at the keys that clients use, all the time and through every node, whatever is done to the nodes meanwhile.
//! What is refused or lost is tried again at other keys; a run counts what was done.

use super::record::Record;
use super::workload::{key_in_use, key_name};
use crate::sim::Rng;
use flotilla_client::{Client, ClientOptions, Error, SplitOrder, Tls};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Splits of a run, about: every range costs its heartbeats.
const SPLITS: u64 = 300;
/// Between two of them, at least.
const PAUSE: Duration = Duration::from_millis(200);
/// For one split: some are ordered where nobody can take them.
const WAIT_TIMEOUT: Duration = Duration::from_millis(700);

/// What all who look at splits share.
#[derive(Debug, Default)]
pub(super) struct Cuts {
    done: Mutex<Vec<Cut>>,
    /// Somebody waits for the next one.
    is_urgent: AtomicBool,
    /// Places of nodes that need not be asked: they do not run.
    down: Mutex<Vec<usize>>,
}

/// A range that was split.
#[derive(Clone, Copy, Debug)]
struct Cut {
    /// Through which node, by place.
    node: usize,
    begun: u64,
    ended: u64,
}

impl Cuts {
    /// Splits that were done from beginning to end since then.
    pub(super) fn since(&self, begin: u64) -> u64 {
        let done = self.lock();
        done.iter().filter(|cut| cut.begun >= begin).count() as u64
    }

    /// Splits go through other nodes than these from now on.
    pub(super) fn avoid(&self, places: &[usize]) {
        *self.down.lock().expect("nobody panics here") = places.to_vec();
    }

    /// Waits until this many nodes have split something since then; whether they did within this time.
    pub(super) fn wait(&self, begin: u64, nodes: usize, patience: Duration) -> bool {
        let end = Instant::now() + patience;
        let have = || {
            let done = self.lock();
            let mut nodes: Vec<usize> = done
                .iter()
                .filter(|cut| cut.begun >= begin)
                .map(|cut| cut.node)
                .collect();
            nodes.sort_unstable();
            nodes.dedup();
            nodes.len()
        };
        self.is_urgent.store(true, Ordering::Relaxed);
        while have() < nodes && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(10)); // pace: polling, bounded by `patience`
        }
        self.is_urgent.store(false, Ordering::Relaxed);
        have() >= nodes
    }

    /// How many were done, and the median and longest time they took.
    pub(super) fn summary(&self) -> (usize, Duration, Duration) {
        let mut took: Vec<u64> = self.lock().iter().map(|cut| cut.ended - cut.begun).collect();
        took.sort_unstable();
        let at = |place: usize| Duration::from_nanos(took.get(place).copied().unwrap_or_default());
        (took.len(), at(took.len() / 2), at(took.len().saturating_sub(1)))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Cut>> {
        self.done.lock().expect("nobody panics here")
    }
}

/// Splits until the record stops.
pub(super) async fn run(
    record: &Record,
    cuts: &Cuts,
    endpoints: &[String],
    tls: &Tls,
    seed: u64,
    seconds: u64,
) {
    let mut rng = Rng::new(seed).fork("cutter");
    let pause = PAUSE.max(Duration::from_secs(seconds) / u32::try_from(SPLITS).expect("few"));
    let mut clients: Vec<Option<Client>> = vec![None; endpoints.len()];
    let mut turn = 0;
    while !record.is_stopped() {
        turn += 1;
        let node = turn % endpoints.len();
        if cuts.down.lock().expect("nobody panics here").contains(&node) {
            tokio::time::sleep(Duration::from_millis(5)).await; // pace: all of them may be down
            continue;
        }
        let mut key = key_name(key_in_use(record, &mut rng)).into_bytes();
        // Behind the key as often as before it: so it is now the first one of its range, now the last.
        let is_behind = rng.chance(500) && !key.ends_with(b"}"); // what shares a tag stays together
        key.extend(is_behind.then_some(0));
        let begun = record.now();
        if clients[node].is_none() {
            let mut options = ClientOptions::new([endpoints[node].clone()], tls.clone());
            options.timeout = WAIT_TIMEOUT;
            let connected = tokio::time::timeout(WAIT_TIMEOUT, Client::connect(options)).await;
            clients[node] = connected.ok().and_then(Result::ok);
        }
        if let Some(client) = &clients[node] {
            let order = SplitOrder {
                keys: vec![key],
                ..SplitOrder::default()
            };
            match client.split(&order).await {
                Ok(report) if report.after.is_empty() => {} // somebody was there before
                Ok(_) => cuts.lock().push(Cut {
                    node,
                    begun,
                    ended: record.now(),
                }),
                Err(Error::Protocol(why)) => record.odd(format!("a split: {why}")),
                Err(_) => {}
            }
        }
        let end = Instant::now() + pause;
        while Instant::now() < end && !cuts.is_urgent.load(Ordering::Relaxed) && !record.is_stopped() {
            tokio::time::sleep(Duration::from_millis(20)).await; // pace: the rate of splits
        }
    }
}

/// The thread that runs it.
pub(super) fn start(
    record: &Arc<Record>,
    cuts: &Arc<Cuts>,
    endpoints: Vec<String>,
    tls: Tls,
    seed: u64,
    seconds: u64,
) -> std::thread::JoinHandle<()> {
    let (record, cuts) = (Arc::clone(record), Arc::clone(cuts));
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let cut = run(&record, &cuts, &endpoints, &tls, seed, seconds);
        runtime.expect("a runtime").block_on(cut);
    })
}
