//! Runs the product's state machine over the store for one worker, with real commands, ranges and splits.
//!
//! The simulation only observes it, and sends it requests as a gateway does. A key's value is its list: the
//! numbers of its writes, eight bytes each.

use super::bugs::Bug;
use super::keys;
use super::leased_reads::LeaseRelay;
use super::machine::{
    AppliedEntry, Command, DecodedAnswer, ExecutedCommand, List, MergeEffect, ObservableMachine, Query,
    ReportedList, State, Step,
};
use super::spans::bugs::drop_history;
use super::spans::observer::{Frontier, ObservedRange};
use super::transactions::bugs::{FaultyRange, delete_windows};
use super::transactions::indexed::{BOARD, FIELDS, SKETCH};
use super::transactions::operation::is_list_or_account;
use super::transactions::queues::is_queue;
use bytes::Bytes;
use flotilla_history::rng::fold;
use flotilla_kv::state::user_key;
use flotilla_kv::txn::locks::intent_row;
use flotilla_kv::{self as kv, Slice, Span};
use flotilla_meta as meta;
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_range::apply::{Expiries, Leases, Machine, SideThread, Watch};
use flotilla_range::merge::{self, Merge};
use flotilla_range::split::{self, Split};
use flotilla_range::view::View;
use flotilla_telemetry::metrics::{Identity, Metrics};
use multiraft::internal::{LeasedReads, Loads, Relocations, Splits};
use multiraft::{
    CutId, Entry, EntryId, GroupId, Instant, LoadId, NodeId, Payload, Queried, ReleasedState, ReplicaId,
    RestoredGroup, SplitChild, StateMachine, Timestamp, Unapplied,
};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use store_redb::internal::{Store, WorkerState};

thread_local! {
    /// The metrics of all nodes in all runs of this thread, which are shared because they are costly to create.
    static METRICS: Arc<Metrics> = Arc::new(Metrics::new(&Identity {
        cluster: "simulation".to_owned(),
        node: 0,
    }));
}

/// Returns the metrics that this thread's runs share.
pub(super) fn metrics() -> Arc<Metrics> {
    METRICS.with(Arc::clone)
}

/// Returns the lock waits, the recovered commits and the recovered aborts of all runs of this thread so far.
pub(super) fn transaction_counts() -> [u64; 3] {
    let text = String::from_utf8(metrics().render()).expect("metrics are text");
    let count = |name: &str, label: &str| {
        let mut lines = text.lines();
        let line = lines.find(|line| line.starts_with(name) && line.contains(label));
        let count = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
        count.expect("the metric exists")
    };
    [
        count("flotilla_lock_waits_total", ""),
        count("flotilla_transactions_recovered_total", "committed"),
        count("flotilla_transactions_recovered_total", "aborted"),
    ]
}

/// An upper bound on the number of keys in a run.
const KEYS_MAX: u8 = 40;

/// The number of extra rows next to each key that hold padding. Each is written only once, so it stays in the
/// store's old sorted runs.
const LASTING_ROWS: u8 = 4;

/// A worker's state machine, with a second handle to its rows.
pub(super) struct Product {
    machine: Machine,
    rows: WorkerState,
    expiries: Arc<Expiries>,
    view: View,
    leases: Arc<Leases>,
    lease_relay: LeaseRelay,
    /// The last observed descriptor of each range, encoded and decoded.
    ranges: BTreeMap<GroupId, (Bytes, Arc<RangeDescriptor>)>,
    news: Vec<Step>,
    /// The children that were split off in this turn and have not been opened.
    unopened: Vec<GroupId>,
    /// The answers that frozen ranges keep giving with `Bug::FrozenRangeAnswers`.
    said: BTreeMap<(GroupId, Bytes), Queried>,
    /// The entries whose rows have been reported, if the run has a feed.
    frontier: Option<Frontier>,
    bug: Option<Bug>,
}

impl Product {
    /// Creates the state machine of one worker. The workers of a node share `view` and `leases`.
    pub(super) fn new(
        node: NodeId,
        (store, worker): (&Store, usize),
        found: &[RestoredGroup],
        (view, leases): (&View, &Arc<Leases>),
        bug: Option<Bug>,
    ) -> Product {
        let watch = Watch {
            metrics: metrics(),
            trace: Arc::default(),
            expiries: Arc::default(),
            audits: Arc::default(),
            view: view.clone(),
            loads: Arc::default(),
            leases: leases.clone(),
        };
        Product {
            expiries: Arc::clone(&watch.expiries),
            machine: Machine::new(node, (store, worker), found, watch),
            rows: store.state(worker),
            view: view.clone(),
            leases: leases.clone(),
            lease_relay: LeaseRelay::new(bug),
            ranges: BTreeMap::new(),
            news: Vec::new(),
            unopened: Vec::new(),
            said: BTreeMap::new(),
            frontier: None,
            bug,
        }
    }

    pub(super) fn set_side_thread(&mut self, thread: Box<dyn SideThread>) {
        self.machine.set_side_thread(thread);
    }

    /// Deletes a key's list.
    fn wipe(&mut self, group: GroupId, key: &[u8]) {
        let [(row, _), _] = kv::split::rows_of(Span {
            start: key,
            end: None,
        });
        self.rows.delete(group, &row);
    }

    /// Corrupts the parent's descriptor after a split, if the seeded bug calls for it.
    fn corrupt_parent(&mut self, id: EntryId, before: &RangeDescriptor, ranges: &mut [RangeDescriptor]) {
        let parent = ranges[0].clone();
        let wrong = match self.bug {
            Some(Bug::SplitKeepsGeneration) => RangeDescriptor {
                generation: before.generation,
                ..parent
            },
            Some(Bug::SplitKeepsKeys) => RangeDescriptor {
                end: before.end.clone(),
                ..parent
            },
            Some(Bug::SplitLosesKey) => return ranges[1].start = behind(&ranges[1].start),
            _ => return,
        };
        self.machine.open(wrong.group, &wrong.encode(), id);
    }

    /// Corrupts a new child, if the seeded bug calls for it.
    fn corrupt_child(&mut self, child: &mut SplitChild) {
        let mut range = RangeDescriptor::decode(&child.descriptor).expect("it was just encoded");
        match self.bug {
            Some(Bug::ChildIsOlder | Bug::ChildIsOlderSomewhere) => self.wipe(child.group, &range.start),
            Some(Bug::SplitLosesKey) => range.start = behind(&range.start),
            Some(Bug::SplitDropsWindows) => delete_windows(&mut self.rows, child.group),
            Some(Bug::ChildHasOtherIds) => {
                let nodes = std::mem::take(&mut child.membership.nodes);
                let next = |id: &ReplicaId| ReplicaId(id.0 + 1);
                child.membership.nodes = nodes.iter().map(|(id, node)| (next(id), *node)).collect();
                child.membership.voters = child.membership.voters.iter().map(next).collect();
                child.membership.learners = child.membership.learners.iter().map(next).collect();
            }
            _ => return,
        }
        child.descriptor = range.encode();
    }

    /// Returns the entries as a node with the seeded bug interprets them.
    fn misread(&self, entries: &[Entry]) -> Vec<Entry> {
        let mut entries = entries.to_vec();
        for entry in &mut entries {
            if let Payload::Command(_, payload) = &mut entry.payload {
                *payload = self.misread_split(payload);
            }
        }
        entries
    }

    fn misread_split(&self, payload: &Bytes) -> Bytes {
        let Some(split) = Split::decode(payload) else {
            return payload.clone();
        };
        let moved = behind(split.parts[0].start.0);
        let mut parts = split.parts.clone();
        let mut generation = split.generation;
        match self.bug {
            Some(Bug::SplitIsIgnored) => generation = 0,
            _ => parts[0].start = Slice(&moved),
        }
        Split { generation, parts }.encode()
    }

    /// Stores the range's answer for every key, as long as the range is not frozen.
    fn listen(&mut self, group: GroupId) {
        let ahead = false;
        for key in (0..KEYS_MAX).take_while(|_| self.view.frozen(group).is_none()) {
            let query = read(Query { key, ahead });
            let answer = self.machine.query(group, &query, Timestamp(0));
            self.said.insert((group, query), answer);
        }
    }

    /// Rewrites an answer so that the range denies having absorbed its neighbour's keys.
    fn deny(answer: &mut Bytes) {
        if let Some(merge::Answer::Absorbed(range)) = merge::Answer::decode(answer) {
            *answer = merge::Answer::Done(range).encode();
        }
    }

    /// Applies entries of the meta group, but restores its previous rows after each allocation of IDs, so
    /// that the same IDs are allocated again (`Bug::MetaForgetsGrants`).
    fn forget_grants(&mut self, entries: &[Entry], answers: &mut Vec<Bytes>) {
        for entry in entries {
            let before = self.all_rows(GroupId::META);
            self.machine
                .apply(GroupId::META, std::slice::from_ref(entry), answers);
            let answer = answers.last().expect("one an entry");
            if let Ok(meta::Answer::Block { .. }) = meta::Answer::decode(answer) {
                for (key, _) in self.all_rows(GroupId::META) {
                    self.rows.delete(GroupId::META, &key);
                }
                before
                    .iter()
                    .for_each(|(key, value)| self.rows.put(GroupId::META, key, value.clone()));
            }
        }
    }

    fn all_rows(&self, group: GroupId) -> Vec<(Vec<u8>, Bytes)> {
        let mut rows = Vec::new();
        self.rows.scan(group, &[], None, &mut |key, value| {
            rows.push((key.to_vec(), Bytes::copy_from_slice(value)));
            ControlFlow::Continue(())
        });
        rows
    }

    /// Deletes the value of some keys right after they are written, to seed a loss of rows.
    fn lose(&mut self, group: GroupId, applied: &AppliedEntry, answer: &Bytes) {
        if let Some(command) = applied.command
            && let DecodedAnswer::Seen(ReportedList { len, .. }) = decode_answer(answer)
            && len % 32 == 31
        {
            self.wipe(group, &keys::name(command.key));
        }
    }

    /// Returns a range as the seeded bug of transactions makes it behave, if there is such a bug.
    fn faulty(&mut self, group: GroupId) -> Option<FaultyRange<'_>> {
        Some(FaultyRange {
            bug: self.bug.filter(|bug| bug.needs_transactions())?,
            group,
            machine: &mut self.machine,
            rows: &mut self.rows,
        })
    }

    /// Returns `true` if some of the entries are new to the observer of feeds, which must then apply them itself.
    fn is_observed(&self, group: GroupId, entries: &[Entry]) -> bool {
        self.frontier.as_ref().is_some_and(|frontier| {
            let reported = frontier.lock().expect("one thread runs the world");
            reported.get(&group).copied() < entries.last().map(|last| last.id.index)
        })
    }

    /// Applies the entries of a range, and reports its rows if the run has a feed.
    fn apply_observed(&mut self, group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        let Some(frontier) = &self.frontier else {
            return self.machine.apply(group, entries, answers);
        };
        let mut range = ObservedRange {
            group,
            machine: &mut self.machine,
            rows: &mut self.rows,
            view: &self.view,
        };
        let observations = range.apply(frontier, entries, answers);
        self.news.extend(observations.into_iter().map(Step::Observed));
    }

    /// Reports applied `entries` to the checkers. If there is a seeded bug, `range` is the descriptor before them.
    fn report(
        &mut self,
        group: GroupId,
        range: Option<&RangeDescriptor>,
        entries: &[Entry],
        answers: &mut [Bytes],
    ) {
        match self.bug {
            Some(Bug::FrozenRangeAnswers) if group != GroupId::META => self.listen(group),
            Some(Bug::MergeIsDenied) => answers.iter_mut().for_each(Product::deny),
            _ => {}
        }
        for (entry, answer) in entries.iter().zip(&*answers) {
            let applied = applied(group, entry, answer);
            if self.bug == Some(Bug::FileLosesRows) {
                self.lose(group, &applied, answer);
            }
            self.news
                .extend(executed(group, entry, answer).map(Step::Executed));
            self.news.push(Step::Applied(applied));
            if let Some(split::Answer::Done(ranges)) = split::Answer::decode(answer) {
                let mut ranges: Vec<RangeDescriptor> = ranges.into_iter().map(|range| range.0).collect();
                if let Some(before) = range {
                    self.corrupt_parent(entry.id, before, &mut ranges);
                }
                self.news.push(Step::Split(entry.id, ranges));
            }
            if let Payload::Command(_, payload) = &entry.payload {
                let merged = merging(payload, answer).map(|step| Step::Merged(group, entry.id, step));
                let ended = ended(payload, answer).filter(|_| group == GroupId::META);
                self.news.extend(merged.into_iter().chain(ended.map(Step::Over)));
            }
        }
        if let Some(last) = entries.last() {
            let state = self.state(group, last.id);
            self.news.push(Step::Reached(state));
        }
    }

    /// Returns a group's state after the entry `applied`.
    fn state(&mut self, group: GroupId, applied: EntryId) -> State {
        let descriptor = self.machine.descriptor(group);
        let mut checksum = fold(0, &descriptor);
        let mut rows = BTreeMap::new();
        let intent = intent_row(0);
        self.rows.scan(group, &[], None, &mut |key, value| {
            checksum = fold(fold(checksum, key), value);
            // The counters, the intents and the commit records share their first byte.
            let is_followed = user_key(key).is_some_and(|key| {
                is_list_or_account(key)
                    || is_queue(key)
                    || [BOARD, FIELDS, SKETCH].iter().any(|end| key.ends_with(end))
            });
            if is_followed
                || key.starts_with(&intent[..1])
                || key.starts_with(&[kv::due::DUE])
                || kv::members::is_of_collection(key)
            {
                rows.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            }
            ControlFlow::Continue(())
        });
        let known = self.ranges.get(&group).filter(|known| known.0 == descriptor);
        let range = known
            .map(|known| Arc::clone(&known.1))
            .unwrap_or_else(|| Arc::new(RangeDescriptor::decode(&descriptor).expect("it was just encoded")));
        self.ranges.insert(group, (descriptor, Arc::clone(&range)));
        State {
            group,
            applied,
            checksum,
            range,
            is_frozen: self.view.frozen(group).is_some(),
            rows,
        }
    }
}

impl ObservableMachine for Product {
    fn expiries(&self) -> Option<Arc<Expiries>> {
        Some(Arc::clone(&self.expiries))
    }

    fn leases(&self) -> Option<Arc<Leases>> {
        Some(Arc::clone(&self.leases))
    }

    fn observe(&mut self, frontier: Frontier) {
        self.frontier = Some(frontier);
    }

    fn take_news(&mut self) -> Vec<Step> {
        std::mem::take(&mut self.news)
    }
}

impl StateMachine for Product {
    fn apply(&mut self, group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        let before = answers.len();
        let range = self.bug.and_then(|_| self.view.of(group));
        self.lease_relay.set_applying(&mut self.machine, group, true);
        match self.bug {
            Some(Bug::MetaForgetsGrants) if group == GroupId::META => self.forget_grants(entries, answers),
            Some(Bug::SplitIsIgnored | Bug::SplitMovesBorder) => {
                self.machine.apply(group, &self.misread(entries), answers);
            }
            bug if group == GroupId::META => {
                let harm = super::orders::apply_and_check(&mut self.machine, entries, answers, bug);
                self.news.extend(harm.into_iter().map(Step::HarmfulOrder));
            }
            _ => match self.faulty(group) {
                Some(mut range) => answers.extend(entries.iter().map(|entry| range.apply(entry))),
                None => self.apply_observed(group, entries, answers),
            },
        }
        self.lease_relay.set_applying(&mut self.machine, group, false);
        self.report(group, range.as_ref(), entries, &mut answers[before..]);
    }

    fn may_defer(&self, group: GroupId, command: &[u8]) -> bool {
        self.machine.may_defer(group, command)
    }

    fn query(&mut self, group: GroupId, query: &Bytes, timestamp: Timestamp) -> Queried {
        match self.said.get(&(group, query.clone())) {
            Some(said) if self.view.frozen(group).is_some() => said.clone(),
            _ => self.machine.query(group, query, timestamp),
        }
    }

    fn clock(&self, group: GroupId) -> Timestamp {
        self.machine.clock(group)
    }

    fn tell_time(&mut self, now: Instant) {
        // Check that a child range without a replica has left no rows. The store would notice such rows only
        // if a checkpoint began in the next few turns.
        for child in std::mem::take(&mut self.unopened) {
            assert!(
                self.all_rows(child).is_empty(),
                "{child} has a state and no replica"
            );
        }
        self.machine.tell_time(now);
    }

    fn timestamp(&mut self, group: GroupId, wall: Timestamp) -> Timestamp {
        self.machine.timestamp(group, wall)
    }

    fn freeze(&mut self, cut: CutId) {
        self.machine.freeze(cut);
    }

    fn descriptor(&self, group: GroupId) -> Bytes {
        self.machine.descriptor(group)
    }

    fn growth(&self, command: &[u8]) -> u64 {
        self.machine.growth(command)
    }

    fn may_create(&self, group: GroupId, descriptor: &Bytes) -> bool {
        match self.bug {
            Some(Bug::ChildIsMadeTwice) => self.machine.fits(group, descriptor),
            _ => self.machine.may_create(group, descriptor),
        }
    }

    fn possible_hosts(&self, group: GroupId, replica: ReplicaId) -> Vec<NodeId> {
        match self.bug {
            Some(Bug::RemovedReplicaAsksOnlyMembers) => Vec::new(),
            _ => self.machine.possible_hosts(group, replica),
        }
    }

    fn forget(&mut self, group: GroupId) {
        self.machine.forget(group);
        self.news.push(Step::Forgotten(group));
    }

    fn open(&mut self, group: GroupId, descriptor: &Bytes, applied: EntryId) {
        self.unopened.retain(|child| *child != group);
        self.machine.open(group, descriptor, applied);
        let state = self.state(group, applied);
        self.news.push(Step::Opened(state));
    }

    fn install(&mut self, group: GroupId, descriptor: &Bytes, snapshot: EntryId) {
        self.machine.install(group, descriptor, snapshot);
        let state = self.state(group, snapshot);
        self.news.push(Step::Installed(state));
    }

    fn loads(&mut self) -> Option<&mut dyn Loads> {
        Some(self)
    }

    fn splits(&mut self) -> Option<&mut dyn Splits> {
        Some(self)
    }

    fn relocations(&mut self) -> Option<&mut dyn Relocations> {
        // These two bugs affect only a child that is not on its default worker.
        let must_stay = matches!(self.bug, Some(Bug::HostForgetsHomes | Bug::ChildIsMadeTwice));
        (!must_stay).then_some(self)
    }

    fn leased_reads(&mut self) -> Option<&mut dyn LeasedReads> {
        Some(self)
    }
}

impl Loads for Product {
    fn try_apply(&mut self, group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        // The seeded bugs of transactions apply all entries themselves.
        if self.is_observed(group, entries) || self.faulty(group).is_some() {
            return;
        }
        let before = answers.len();
        self.lease_relay.set_applying(&mut self.machine, group, true);
        self.machine.try_apply(group, entries, answers);
        self.lease_relay.set_applying(&mut self.machine, group, false);
        let (applied, rest) = entries.split_at(answers.len() - before);
        self.report(group, None, applied, &mut answers[before..]);
        if self.bug == Some(Bug::MissedEntryKeepsItsWrites)
            && !applied.is_empty()
            && let Some(Payload::Command(_, payload)) = rest.first().map(|missed| &missed.payload)
            && decode_write(payload).is_some()
        {
            self.machine.apply(group, &rest[..1], &mut Vec::new());
        }
    }

    fn apply_prefix(
        &mut self,
        group: GroupId,
        entries: &[Entry],
        answers: &mut Vec<Bytes>,
    ) -> Result<(), LoadId> {
        let has_other_bug = self.bug.is_some_and(|bug| bug != Bug::BatchRunsPastItsEnd);
        if has_other_bug || group == GroupId::META || self.is_observed(group, entries) {
            // These bugs and checkers act in the separate steps.
            self.try_apply(group, entries, answers);
            let rest = &entries[answers.len()..];
            if !rest.is_empty() {
                self.prepare(group, rest)?;
                self.apply(group, rest, answers);
            }
            assert_eq!(answers.len(), entries.len(), "one answer per applied entry");
            return Ok(());
        }
        self.lease_relay.set_applying(&mut self.machine, group, true);
        let outcome = self.machine.apply_prefix(group, entries, answers);
        self.lease_relay.set_applying(&mut self.machine, group, false);
        let (applied, rest) = entries.split_at(answers.len());
        self.report(group, None, applied, answers);
        if self.bug == Some(Bug::BatchRunsPastItsEnd)
            && outcome.is_ok()
            && let Some(Payload::Command(_, payload)) = rest.first().map(|next| &next.payload)
            && decode_write(payload).is_some()
        {
            self.machine.apply(group, &rest[..1], &mut Vec::new());
        }
        outcome
    }

    fn applicable(&mut self, group: GroupId, entries: &[Entry]) -> usize {
        self.machine.applicable(group, entries)
    }

    fn take_resumed(&mut self) -> Vec<GroupId> {
        self.machine.take_resumed()
    }

    fn prepare(&mut self, group: GroupId, entries: &[Entry]) -> Result<(), LoadId> {
        self.machine.prepare(group, entries)
    }

    fn try_query(&mut self, group: GroupId, query: &Bytes, timestamp: Timestamp) -> Result<Queried, LoadId> {
        match self.bug {
            Some(Bug::FrozenRangeAnswers) => Ok(self.query(group, query, timestamp)),
            Some(Bug::MergeLosesHistory) => self.machine.try_query(group, query, timestamp).map(drop_history),
            Some(Bug::ColdRowsSeemAbsent) if group != GroupId::META => {
                let queried = self.machine.try_query(group, query, timestamp);
                Ok(queried.unwrap_or_else(|_| Queried::Answer(kv::Answer::Nil.encode())))
            }
            _ => {
                let queried = self.machine.try_query(group, query, timestamp)?;
                Ok(match self.faulty(group) {
                    Some(range) => range.answer(query, timestamp, queried),
                    None => queried,
                })
            }
        }
    }

    fn try_query_ahead(
        &mut self,
        group: GroupId,
        query: &Bytes,
        timestamp: Timestamp,
        unapplied: Unapplied<'_>,
    ) -> Result<Option<Bytes>, LoadId> {
        let answer = if self.bug == Some(Bug::ReadOvertakesWriteOfItsKey) {
            let mut entries: Vec<Entry> = unapplied.after(unapplied.applied()).cloned().collect();
            for entry in &mut entries {
                if matches!(&entry.payload, Payload::Command(_, payload) if decode_write(payload).is_some()) {
                    entry.payload = Payload::Noop(timestamp);
                }
            }
            self.machine
                .try_query_ahead(group, query, timestamp, Unapplied::new(&entries))?
        } else {
            self.machine.try_query_ahead(group, query, timestamp, unapplied)?
        };
        Ok(answer.inspect(|_| self.news.push(Step::Overtaken)))
    }

    fn loaded(&mut self) -> LoadId {
        self.machine.loaded()
    }

    fn take_loaded(&mut self) -> Vec<LoadId> {
        self.machine.take_loaded()
    }
}

impl Splits for Product {
    fn split_off(&mut self) -> Vec<SplitChild> {
        let mut born = self.machine.split_off();
        born.iter_mut().for_each(|child| self.corrupt_child(child));
        self.unopened.extend(born.iter().map(|child| child.group));
        born
    }

    fn may_split(&self, command: &[u8]) -> bool {
        self.bug != Some(Bug::VotersLeaveBeforeSplit) && self.machine.may_split(command)
    }

    fn discard_child(&mut self, child: GroupId) {
        if self.bug != Some(Bug::UnbornChildIsKept) {
            self.machine.discard_child(child);
        }
    }

    fn may_write_tombstone(&self, group: GroupId) -> bool {
        self.machine.may_write_tombstone(group)
    }

    fn fits(&self, group: GroupId, descriptor: &Bytes) -> bool {
        self.machine.fits(group, descriptor)
    }

    fn claim(&mut self, group: GroupId, descriptor: &Bytes) -> bool {
        self.machine.claim(group, descriptor)
    }
}

impl Relocations for Product {
    fn release(&mut self, group: GroupId) -> ReleasedState {
        self.machine.release(group)
    }

    fn adopt(&mut self, group: GroupId, state: ReleasedState) {
        self.machine.adopt(group, state);
    }
}

impl LeasedReads for Product {
    fn set_lease(&mut self, group: GroupId, lease: Option<multiraft::Lease>) {
        self.lease_relay.set(&mut self.machine, group, lease);
    }
}

/// Returns the key that immediately follows `key`.
fn behind(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Returns the effect of an applied entry. A refused command has none.
fn applied(group: GroupId, entry: &Entry, answer: &Bytes) -> AppliedEntry {
    let mut command = None;
    let mut membership = None;
    match &entry.payload {
        Payload::Command(..) if group == GroupId::META => {}
        Payload::Command(_, payload) => {
            command = decode_write(payload).filter(|_| decode_answer(answer) != DecodedAnswer::Elsewhere)
        }
        Payload::Membership(changed) => membership = Some((**changed).clone()),
        Payload::Noop(_) => {}
    }
    AppliedEntry {
        group,
        id: entry.id,
        command,
        membership,
    }
}

/// Returns an entry's command with its answer, if the entry has a command for a range.
fn executed(group: GroupId, entry: &Entry, answer: &Bytes) -> Option<ExecutedCommand> {
    let Payload::Command(_, payload) = &entry.payload else {
        return None;
    };
    (group != GroupId::META).then(|| ExecutedCommand {
        group,
        id: entry.id,
        payload: payload.clone(),
        answer: answer.clone(),
    })
}

/// Returns the effect of a merge entry, or `None` if it did not change which range serves which keys.
fn merging(payload: &[u8], answer: &[u8]) -> Option<MergeEffect> {
    match (Merge::decode(payload)?, merge::Answer::decode(answer)?) {
        (Merge::Freeze { into, .. }, merge::Answer::Frozen { .. }) => {
            Some(MergeEffect::Frozen(GroupId(into)))
        }
        (Merge::Thaw { .. }, merge::Answer::Done(_)) => Some(MergeEffect::Thawed),
        (Merge::Absorb { .. }, merge::Answer::Done(range)) => Some(MergeEffect::Absorbed(Arc::new(range.0))),
        _ => None,
    }
}

/// Returns the group that this entry of the meta group records as merged away.
fn ended(payload: &[u8], answer: &[u8]) -> Option<GroupId> {
    match meta::Command::decode(payload).ok()? {
        meta::Command::Merged { group, .. } if meta::Answer::decode(answer) == Ok(meta::Answer::Done) => {
            Some(group)
        }
        _ => None,
    }
}

/// Encodes a write for the log.
///
/// Padding does not lengthen the key's list, but changes two rows next to it. One is written only once, so
/// that the store has old runs that its merges leave alone. The other is alternately written and deleted, so
/// that there are tombstones.
pub(super) fn write(command: Command, pad: usize) -> Bytes {
    let key = keys::name(command.key);
    let number = command.write.to_le_bytes();
    let append = kv::Command::String(kv::StringCommand::Append {
        key: Slice(&key),
        value: Slice(&number),
        bytes_max: u64::MAX,
    });
    if pad == 0 {
        return append.encode();
    }
    let lasting = [&key[..], &[0xa5, number[0] % LASTING_ROWS]].concat();
    let passing = [&key[..], &[0xa6]].concat();
    let padding = vec![0xa5; pad];
    let fill = kv::Command::String(kv::StringCommand::Set {
        key: Slice(&lasting),
        value: Slice(&padding),
        condition: kv::Condition::Absent,
        lifetime: kv::Lifetime::Forever,
        get: false,
    });
    let operation = match pad % 2 {
        0 => kv::Operation::Put(Slice(&passing), Slice(&number)),
        _ => kv::Operation::Delete(Slice(&passing)),
    };
    let operations = vec![operation];
    let steps = [
        append,
        fill,
        kv::Command::String(kv::StringCommand::Batch { operations }),
    ]
    .map(|command| command.encode());
    let steps = steps.iter().map(|step| kv::Step::Write(Slice(step))).collect();
    let watched = Vec::new();
    kv::Command::Transaction { watched, steps }.encode()
}

/// Decodes the write in a payload, if there is one.
fn decode_write(payload: &[u8]) -> Option<Command> {
    match kv::Command::decode(payload).ok()? {
        kv::Command::String(kv::StringCommand::Append { key, value, .. }) => Some(Command {
            write: u64::from_le_bytes(value.0.try_into().ok()?),
            key: keys::number(key.0)?,
        }),
        kv::Command::Transaction { steps, .. } => match steps.first()? {
            kv::Step::Write(first) => decode_write(first.0),
            kv::Step::Read(_) => None,
        },
        _ => None,
    }
}

/// Encodes a read for a worker.
pub(super) fn read(query: Query) -> Bytes {
    let key = keys::name(query.key);
    kv::Query::Get { key: Slice(&key) }.encode()
}

/// Decodes an answer as a client does.
pub(super) fn decode_answer(answer: &Bytes) -> DecodedAnswer {
    let answer = kv::Answer::decode(answer.clone()).expect("answers can be read");
    match answer {
        kv::Answer::Record(record) => {
            let (writes, rest) = record.value.as_chunks();
            assert!(rest.is_empty(), "a value holds whole numbers");
            let mut list = List::default();
            writes
                .iter()
                .for_each(|write| list.append(u64::from_le_bytes(*write)));
            DecodedAnswer::Seen(list.into())
        }
        kv::Answer::Nil => DecodedAnswer::Seen(List::default().into()),
        kv::Answer::Integer(length) => DecodedAnswer::Seen(ReportedList {
            len: length.cast_unsigned() / 8,
            hash: None,
        }),
        kv::Answer::Many(answers) => decode_answer(&answers.first().expect("one a step").encode()),
        // Only a flush locks these keys. The request then has no effect, as after a split.
        kv::Answer::Failed(kv::Failure::WrongRange | kv::Failure::Locked) => DecodedAnswer::Elsewhere,
        other => panic!("a client hears {other:?}"),
    }
}
