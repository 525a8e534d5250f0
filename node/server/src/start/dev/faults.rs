//! `flotilla dev --faults`, which disturbs the cluster so that users can rehearse a failover.
//!
//! The faults come in rounds, each of which has every kind once. Only one lasts at a time, so a majority
//! always works. The seed decides their order and their nodes.

use super::ranges::RangeFaults;
use crate::start::node::Node;
use crate::start::signals::{ProcessEvent, Signals};
use flotilla_config::exit::Failure;
use multiraft::NodeId;
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The calm before each fault.
const CALM: Duration = Duration::from_secs(3);
/// The duration of a node's fault. It is long enough for a node that is cut off to close its connections.
const OUTAGE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Restart,
    Pause,
    CutOff,
    Split,
    Merge,
    Move,
}

/// Returns the endless sequence of faults for `seed`, each with a random number.
fn schedule(seed: u64) -> impl Iterator<Item = (Fault, usize)> {
    (0_u64..).flat_map(move |round| {
        let kinds = [
            Fault::Restart,
            Fault::Pause,
            Fault::CutOff,
            Fault::Split,
            Fault::Merge,
            Fault::Move,
        ];
        let mut faults = kinds.map(|fault| {
            (
                fault,
                xxh3_64_with_seed(&(round << 8 | fault as u64).to_le_bytes(), seed) as usize,
            )
        });
        faults.sort_by_key(|(_, random)| *random);
        faults
    })
}

/// The parts of a development cluster on which faults act.
pub(super) struct Faults<'f> {
    pub(super) nodes: &'f mut Vec<Node>,
    pub(super) ranges: RangeFaults<'f>,
    pub(super) signals: &'f Signals,
    pub(super) start_node: &'f dyn Fn(NodeId) -> Result<Option<Node>, Failure>,
    pub(super) print: fn(&str),
}

impl Faults<'_> {
    /// Injects faults until the process gets an event, and returns that event.
    pub(super) fn run(mut self, seed: u64) -> ProcessEvent {
        let started = Instant::now();
        let print = self.print;
        print(&format!(
            "\nInjecting faults. To repeat their order, add --seed {seed}\n"
        ));
        let say = |text: &str| print(&format!("{:7.1} s  {text}\n", started.elapsed().as_secs_f64()));
        schedule(seed)
            .find_map(|(fault, random)| self.inject(fault, random, &say).err())
            .expect("the schedule never ends")
    }

    fn wait(&self, time: Duration) -> Result<(), ProcessEvent> {
        self.signals.next_within(time).map_or(Ok(()), Err)
    }

    fn inject(&mut self, fault: Fault, random: usize, say: &dyn Fn(&str)) -> Result<(), ProcessEvent> {
        self.wait(CALM)?;
        let at = random % self.nodes.len();
        let seconds = OUTAGE.as_secs();
        let id = self.nodes[at].id();
        match fault {
            Fault::Restart => {
                say(&format!(
                    "restart  node {} stops, and starts again in {seconds} s",
                    id.0
                ));
                self.nodes.remove(at).leave();
                self.wait(OUTAGE)?;
                let node = (self.start_node)(id)
                    .map_err(ProcessEvent::GiveUp)?
                    .ok_or(ProcessEvent::Stop)?;
                node.watch_port(self.signals.shutdown_sender());
                self.nodes.insert(at, node);
            }
            Fault::Pause => {
                say(&format!(
                    "pause    node {} does not respond for {seconds} s",
                    id.0
                ));
                self.nodes[at].freeze(true, || self.wait(OUTAGE))?;
            }
            Fault::CutOff => {
                say(&format!(
                    "cut off  node {} reaches no other node for {seconds} s",
                    id.0
                ));
                self.nodes[at].freeze(false, || self.wait(OUTAGE))?;
            }
            Fault::Split => say(&format!("split    {}", self.ranges.split(random))),
            Fault::Merge => say(&format!("merge    {}", self.ranges.merge(random))),
            Fault::Move => say(&format!("move     {}", self.ranges.relocate(random))),
        }
        Ok(())
    }
}

#[test]
fn a_seed_repeats_its_faults_and_another_one_does_not() {
    let [first, again, other] = [1, 1, 2].map(|seed| {
        schedule(seed)
            .take(12)
            .map(|(fault, _)| fault)
            .collect::<Vec<_>>()
    });
    assert_eq!(first, again);
    assert!(first != other && first[..6] != first[6..]);
}
