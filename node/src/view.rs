//! What this node knows of every range: bounds, members, worker, leader. Everybody else asks here.
//!
//! **The route table** (`view/routes.rs`) has all ranges that were heard of, by key, and for each the node that requests go to. Every
//! request reads it, without a lock.
//!
//! **The map** has the ranges with a replica here, by group: what was last applied, and what the workers said after their turns. Readers
//! do not wait for listeners. Whoever changes keys or leaders holds the listeners' lock: no two groups take the same keys, and every
//! change is heard in order. What a replica here learns goes to the route table at once; there an answer or a refusal may overrule who
//! leads, until the replica knows, too.
//!
//! **One worker of a node has a group's replica at most.** A child of a split can come to a node in two ways. The parent's log makes it,
//! on the parent's worker. Or its other members, which have split already, ask for it before: then the parent's replica here is new,
//! has no state yet, and may live on another worker. Neither worker knows how the other one's replica voted, so two of them could vote
//! twice. The first one has it: a split whose child lives on another worker leaves it alone, and its state comes as a snapshot.
//! multiraft's `Homes` cannot decide this: it names a worker for every group, be it here or not, and hears of a birth after the turn.

mod routes;
pub(crate) mod space_rejections;
mod stuck;

pub use routes::MOVED_RANGES_MAX;
pub use routes::Routes;
pub use stuck::{FrozenRange, Stuck};

use crate::meta::descriptor::RangeDescriptor;
use arc_swap::{ArcSwap, Guard};
use dashmap::DashMap;
use multiraft::{GroupId, LeadershipChange, NodeId, Term, Turn};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// Hears of a range that changed, and who leads it as far as its replica here knows. Called on a worker's thread: it must not block, and
/// may only look here.
type Listener = Box<dyn Fn(GroupId, Option<NodeId>) + Send + Sync>;

/// Cheap to clone: all clones are one view.
#[derive(Clone, Default)]
pub struct View {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// All ranges that were heard of.
    routes: ArcSwap<Routes>,
    /// Those with a replica here, or with one that is about to be made.
    here: DashMap<GroupId, Known>,
    listeners: Mutex<Vec<Listener>>,
    leader_changes: AtomicU64,
    /// Somebody looked for a key where no range is any more.
    missed: AtomicBool,
}

/// What a replica here knows of its range.
#[derive(Default)]
struct Known {
    /// As last applied. None: the replica has no state yet.
    range: Option<RangeDescriptor>,
    /// What a snapshot that is being installed will make of it. What the group has until then is still its own: whoever takes it
    /// sooner would have keys in common with it.
    claimed: Option<RangeDescriptor>,
    worker: Option<usize>,
    /// Whether `worker` was set only by a split, whose child has not been opened yet.
    is_tentative: bool,
    leadership: Option<LeadershipChange>,
    phase: Phase,
    /// Set while the range is frozen for a merge: the neighbour that is to take its keys, and when this process saw the
    /// freeze.
    frozen: Option<(GroupId, Instant)>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// It has no keys yet.
    #[default]
    Coming,
    Here,
    /// Barred or removed: it has keys until its state is gone, and will not say who leads.
    Ended,
}

/// Who leads a range, as its replica here knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Led {
    /// The leader's node.
    pub(crate) by: Option<NodeId>,
    /// Whether that is this node.
    pub(crate) here: bool,
}

impl Known {
    /// None also if the leading replica is known before its home is.
    fn leader(&self) -> Option<NodeId> {
        let replica = self.leadership?.leader?;
        self.range.as_ref()?.replicas.get(&replica).copied()
    }

    fn is_led_here(&self) -> bool {
        self.leadership.is_some_and(|leadership| leadership.is_self)
    }

    fn led(&self) -> Option<Led> {
        let is_counted = self.range.is_some() && self.phase != Phase::Ended;
        is_counted.then(|| Led {
            by: self.leader(),
            here: self.is_led_here(),
        })
    }

    /// Has a key of this range, or is about to. A range keeps its first key for life. So if it is frozen and a newer one has that key, it
    /// was merged away, into that one or into one that went the same way, and has nothing any more. Its replica stays until that is known
    /// everywhere, which may need the newer one here.
    fn overlaps(&self, range: &RangeDescriptor) -> bool {
        let is_over = |held: &&RangeDescriptor| {
            self.frozen.is_some() && held.generation < range.generation && range.start < held.start
        };
        let held = self.range.iter().filter(|_| self.phase != Phase::Coming);
        let held = held.filter(|held| !is_over(held));
        held.chain(&self.claimed).any(|held| overlap(held, range))
    }
}

impl View {
    /// The route table as it is now.
    pub fn routes(&self) -> Guard<Arc<Routes>> {
        self.shared.routes.load()
    }

    /// Somebody who knows says that these ranges exist, or existed: a replica here, the meta group, another node.
    pub fn learn(&self, ranges: &[RangeDescriptor]) {
        if self.routes().learned(ranges).is_some() {
            self.shared.routes.rcu(|now| {
                let learned = now.learned(ranges);
                learned.map_or_else(|| now.clone(), Arc::new)
            });
        }
    }

    /// A replica of this range will be opened in the first turns of its worker.
    pub(crate) fn expect(&self, range: &RangeDescriptor) {
        let mut known = self.shared.here.entry(range.group).or_default();
        known.range = Some(range.clone());
    }

    /// A replica of this range begins to exist here, or has applied a change of its descriptor.
    pub fn note(&self, range: &RangeDescriptor) {
        self.learn(std::slice::from_ref(range));
        if self.routes().has_other_members(range) {
            self.shared.routes.rcu(|now| now.with_members(range));
        }
        self.change(range.group, |known| {
            known.range = Some(range.clone());
            known.claimed = None;
            known.is_tentative = false;
            known.phase = Phase::Here;
        });
    }

    /// No replica of this group lives here any more, or none comes to live here.
    pub fn gone(&self, group: GroupId) {
        let _changing = self.listeners();
        self.shared.here.remove(&group);
    }

    /// The group's replica is to live on this worker, with a state or without. False: it lives on another one.
    pub fn settle(&self, group: GroupId, worker: usize) -> bool {
        let mut known = self.shared.here.entry(group).or_default();
        *known.worker.get_or_insert(worker) == worker
    }

    /// Assigns the child of a split to `worker`, as [`View::settle`] does. [`View::unsettle`] undoes it.
    pub(crate) fn settle_child(&self, child: GroupId, worker: usize) -> bool {
        let mut known = self.shared.here.entry(child).or_default();
        known.is_tentative |= known.worker.is_none();
        *known.worker.get_or_insert(worker) == worker
    }

    /// Undoes [`View::settle_child`] for a child that the split does not create, so that a later replica can live on any
    /// worker. A group that had a worker before the split keeps it.
    pub(crate) fn unsettle(&self, child: GroupId) {
        let _changing = self.listeners();
        self.shared.here.remove_if(&child, |_, known| known.is_tentative);
    }

    /// Whether no other group of this node has a key of this range. A replica that has not applied a split yet has keys of its
    /// children.
    pub fn fits(&self, range: &RangeDescriptor) -> bool {
        let _changing = self.listeners();
        self.is_free(range)
    }

    /// If it fits, its keys are this group's from now on, although no replica has them yet: another worker may be about to
    /// take the same ones.
    pub fn claim(&self, range: &RangeDescriptor) -> bool {
        let _changing = self.listeners();
        let fits = self.is_free(range);
        if fits {
            let mut known = self.shared.here.entry(range.group).or_default();
            known.claimed = Some(range.clone());
        }
        fits
    }

    /// The descriptor as last applied here.
    pub fn of(&self, group: GroupId) -> Option<RangeDescriptor> {
        self.shared.here.get(&group)?.range.clone()
    }

    /// Tells `listener` what is known now, and every change from now on.
    pub fn tell(&self, listener: impl Fn(GroupId, Option<NodeId>) + Send + Sync + 'static) {
        let mut listeners = self.listeners(); // no change may come between what is and what will be told
        let known = self.collect(|known| known.range.is_some().then(|| known.leader()));
        known.iter().for_each(|(group, leader)| listener(*group, *leader));
        listeners.push(Box::new(listener));
    }

    /// What a worker's replicas heard in a turn of who leads them.
    pub fn note_leaders(&self, turn: &Turn) {
        for (group, leadership) in &turn.leadership {
            self.change(*group, |known| known.leadership = Some(*leadership));
        }
        turn.gone.iter().for_each(|group| self.end(*group));
    }

    /// The replica here was barred or removed: nobody will say who leads the group.
    pub(crate) fn end(&self, group: GroupId) {
        if let Some(mut known) = self.shared.here.get_mut(&group) {
            (known.leadership, known.phase) = (None, Phase::Ended);
        }
    }

    /// Who leads a range: its replica here knows, or else whoever answered last.
    pub(crate) fn leader(&self, group: GroupId) -> Option<NodeId> {
        match self.shared.here.get(&group).and_then(|known| known.led()) {
            Some(led) => led.by,
            None => self.routes().leader(group),
        }
    }

    /// Records that the range is frozen for a merge into the given neighbour, or that it is not frozen. Notifies the listeners
    /// of a change, because a freeze can be applied after its merge has failed, and the leader must then thaw the range.
    pub(crate) fn freeze(&self, group: GroupId, into: Option<GroupId>) {
        if self.frozen(group) != into {
            self.change(group, |known| {
                known.frozen = into.map(|into| (into, Instant::now()))
            });
        }
    }

    /// The neighbour that is about to have the range's keys, if its replica here is frozen.
    pub fn frozen(&self, group: GroupId) -> Option<GroupId> {
        self.shared.here.get(&group)?.frozen.map(|(into, _)| into)
    }

    /// A key was looked for in a range that is nowhere: only the meta group's map says who has it.
    pub(crate) fn miss(&self) {
        self.shared.missed.store(true, Ordering::Relaxed);
    }

    /// Whether what is known of the ranges is too old to find a key, or has another number of them than this.
    pub fn is_outdated(&self, ranges: u64) -> bool {
        let is_missed = self.shared.missed.swap(false, Ordering::Relaxed);
        is_missed || ranges != self.routes().descriptors().count() as u64
    }

    /// Groups with a replica here that is frozen, knows no leader, or has no key that is not another's by now: they may have been merged
    /// away. A learner takes a leader that is gone for its own.
    pub fn doubtful(&self) -> Vec<GroupId> {
        let routes = self.routes();
        let is_doubtful = |known: &Known| {
            let is_led = known
                .leadership
                .is_some_and(|leadership| leadership.leader.is_some());
            let range = known.range.as_ref()?;
            let has_keys = !routes.nodes(range.group).is_empty();
            (known.frozen.is_some() || !is_led || !has_keys).then_some(())
        };
        self.collect(is_doubtful).into_keys().collect()
    }

    /// Who leads each group that has a replica here.
    pub(crate) fn led(&self) -> BTreeMap<GroupId, Led> {
        self.collect(Known::led)
    }

    /// The term in which this node leads the group, if it does.
    pub fn leads(&self, group: GroupId) -> Option<Term> {
        let leadership = self.shared.here.get(&group)?.leadership?;
        leadership.is_self.then_some(leadership.term)
    }

    /// Whether a replica here knows that another node leads the group.
    pub(crate) fn is_led_elsewhere(&self, group: GroupId) -> bool {
        let leadership = self.shared.here.get(&group).and_then(|known| known.leadership);
        leadership.is_some_and(|leadership| leadership.leader.is_some() && !leadership.is_self)
    }

    /// Groups that this node leads.
    pub fn led_here(&self) -> Vec<GroupId> {
        let led = self.collect(|known| known.is_led_here().then_some(()));
        led.into_keys().collect()
    }

    /// Groups that this node leads and of which one of the `live` nodes has a replica, too.
    pub(crate) fn led_here_with(&self, live: &BTreeSet<NodeId>) -> BTreeSet<GroupId> {
        let led = self.collect(|known| {
            let mut homes = known.range.as_ref()?.replicas.values();
            (known.is_led_here() && homes.any(|home| live.contains(home))).then_some(())
        });
        led.into_keys().collect()
    }

    /// How many groups know a leader, and how many there are.
    pub(crate) fn known_leaders(&self) -> (usize, usize) {
        let led = self.led();
        let known = led.values().filter(|led| led.by.is_some()).count();
        (known, led.len())
    }

    /// How often a group got another leader.
    pub(crate) fn leader_changes(&self) -> u64 {
        self.shared.leader_changes.load(Ordering::Relaxed)
    }

    fn change(&self, group: GroupId, change: impl FnOnce(&mut Known)) {
        let listeners = self.listeners();
        let mut known = self.shared.here.entry(group).or_default();
        let before = known.leader();
        change(&mut known);
        let (has_range, leader) = (known.range.is_some(), known.leader());
        drop(known); // listeners may look
        if leader.is_some() && leader != before {
            tracing::debug!(%group, leader = leader.map(|node| node.0), "a group has a leader");
            self.shared.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
        if has_range {
            // It knows before any answer or refusal: otherwise requests would go to a node that was cut off until its link is lost.
            self.routes().learn_leader(group, leader);
            listeners.iter().for_each(|listener| listener(group, leader));
        }
    }

    /// No other group has a key of this range, or is about to.
    fn is_free(&self, range: &RangeDescriptor) -> bool {
        let mut all = self.shared.here.iter();
        !all.any(|other| *other.key() != range.group && other.overlaps(range))
    }

    /// In the order of groups.
    fn collect<T>(&self, look: impl Fn(&Known) -> Option<T>) -> BTreeMap<GroupId, T> {
        let all = self.shared.here.iter();
        all.filter_map(|known| Some((*known.key(), look(&known)?)))
            .collect()
    }

    fn listeners(&self) -> MutexGuard<'_, Vec<Listener>> {
        self.shared
            .listeners
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

fn overlap(one: &RangeDescriptor, other: &RangeDescriptor) -> bool {
    let ends_before = |one: &RangeDescriptor, other: &RangeDescriptor| {
        let end = one.end.as_ref();
        end.is_some_and(|end| *end <= other.start)
    };
    let is_empty = one.span().is_empty() || other.span().is_empty();
    !is_empty && !ends_before(one, other) && !ends_before(other, one)
}

#[cfg(test)]
mod tests;
