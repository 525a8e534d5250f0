//! The programs that wait for a thread, and the keys and connections of the batches that run.
//!
//! A program never overtakes an earlier one with which it shares a key or its connection. Unrelated programs run in
//! different batches, so a slow script delays only the programs that have to do with it.
//!
//! On a busy node, a batch also takes the unrelated scripts that wait for its range, such as those of a rate limiter with
//! a key for each user. Each would otherwise need its own thread, fetch and log entry. No script of such a *mixed*
//! batch may take long, and one that does runs again without the unrelated ones. A mixed batch does not wait
//! for a reserved key either. Its scripts return to the queue and form batches of half the size, until only those that
//! need the key wait for it.
//!
//! A short program that need not wait for another is *inline*: the end of its gateway's turn takes it, in a mixed batch
//! for each range (`inline.rs`). Threads take such a program only behind a related one.
//!
//! A program that needs a range which does not answer is *parked* until a probe of that range succeeds. It holds no thread
//! and no key meanwhile, and only the later programs of its connection wait for it.
//!
//! A batch belongs to the user of its first program. When the threads or the places in the queue are used up,
//! the users who hold few of them get more from a reserve (`sharing::admits`), and pass the other users.

use super::job::Job;
use super::limits::{
    BATCH_PROGRAMS_MAX, BUSY_BATCHES, PROGRAM_THREADS_MAX, PROGRAMS_EXAMINED_MAX, PROGRAMS_WAITING_MAX,
};
use super::setbacks::ScriptInRange;
use crate::sharing::{UserLoad, admits};
use bytes::Bytes;
use multiraft::{GroupId, Outcome, Refusal};
use rustc_hash::{FxHashMap, FxHashSet};
use smallvec::SmallVec;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The IDs of connections and the hashes of keys. A collision only puts two programs in order.
pub(super) type Claim = FxHashSet<u64>;

/// The seed of the hashes of keys, which keeps clients from making them collide.
static SEED: LazyLock<u64> = LazyLock::new(rand::random);

/// A program that was submitted.
pub(super) struct Entry {
    pub(super) job: Job,
    pub(super) user: Arc<UserLoad>,
    /// The program's place in the order of submission.
    number: u64,
    /// The program's part of a claim.
    names: SmallVec<u64, 2>,
    /// The program's identity and range, while it may run inline. The group is `GroupId::META` unless it has one range.
    inline: Option<ScriptInRange>,
    /// That identity and range, once an inline batch has taken the program. It may then be mixed although the node is
    /// not busy.
    pub(super) tried_inline: Option<ScriptInRange>,
    /// The time that the program had when it was submitted.
    pub(super) timeout: Duration,
    /// The number of attempts that have ended at a range that did not answer.
    pub(super) stalls: u32,
    /// The key in such a range that the program needed last. It may not have declared that key.
    pub(super) stalled_at: Option<Bytes>,
    /// Whether no leader has returned the program without a result.
    pub(super) may_be_delegated: bool,
    /// Whether the program was stopped because it was not the first of its batch.
    pub(super) must_be_first: bool,
    /// Whether the program shares no key and no connection with the earlier ones of its batch. The leader
    /// of a delegated batch assumes that of all its programs if the batch is mixed.
    pub(super) is_unrelated: bool,
    /// The size of the largest mixed batch that the program may be part of.
    mixed_size_max: usize,
}

/// Returns `true` if the batch of `jobs` has unrelated programs.
pub(super) fn is_mixed(jobs: &[Entry]) -> bool {
    jobs.iter().any(|entry| entry.is_unrelated)
}

/// Limits the programs of a mixed batch to mixed batches of half its size. A batch of one program is not mixed, so
/// repeated halving ends.
pub(super) fn halve_mixing(jobs: &mut [Entry]) {
    let half = jobs.len() / 2;
    for entry in jobs {
        entry.mixed_size_max = half;
    }
}

impl Entry {
    /// Returns the range of all declared keys, if the program may be part of a mixed batch.
    fn mixable_group(&self, group_of: impl Fn(&[u8]) -> GroupId) -> Option<GroupId> {
        let is_usual = self.job.is_script_with_keys() && !self.must_be_first && self.stalls == 0;
        let mut groups = self.job.keys.iter().map(|key| group_of(key));
        let group = groups.next().filter(|_| is_usual)?;
        groups.all(|other| other == group).then_some(group)
    }

    /// Returns the entry of a program that does not pass the queue, because another node has put it in order.
    pub(super) fn unqueued(job: Job, user: Arc<UserLoad>) -> Entry {
        Entry {
            number: 0,
            names: SmallVec::new(),
            inline: None,
            tried_inline: None,
            timeout: job.deadline.saturating_duration_since(Instant::now()),
            stalls: 0,
            stalled_at: None,
            may_be_delegated: true,
            must_be_first: false,
            is_unrelated: false,
            mixed_size_max: BATCH_PROGRAMS_MAX,
            job,
            user,
        }
    }
}

#[derive(Default)]
pub(super) struct Queue {
    waiting: VecDeque<Entry>,
    /// The claims of the batches that run.
    running: Claim,
    /// The numbers of programs that wait for a thread or for a range.
    queued: UserCounts,
    /// The numbers of batches that have a thread.
    batches: UserCounts,
    submitted: u64,
    /// The number of inline programs in `waiting`.
    inline: usize,
    /// The programs that need a silent range, and the later ones of their connections.
    parked: Vec<Entry>,
    /// The number of the first parked program of each connection.
    first_parked: HashMap<u64, u64>,
    /// The ranges that do not answer, each with one of its keys, unless a probe for that key is in flight.
    silent: BTreeMap<GroupId, Option<Bytes>>,
}

/// A count for each user.
#[derive(Default)]
struct UserCounts {
    /// The counts above zero.
    by_name: BTreeMap<Arc<str>, usize>,
    total: usize,
}

impl UserCounts {
    fn add(&mut self, user: &UserLoad) {
        *self.by_name.entry(user.name.clone()).or_default() += 1;
        self.total += 1;
    }

    fn remove(&mut self, user: &UserLoad) {
        let count = self.by_name.get_mut(&user.name).expect("the user was counted");
        *count -= 1;
        if *count == 0 {
            self.by_name.remove(&user.name);
        }
        self.total -= 1;
    }

    /// Returns `true` if `limit` or its reserve has room for one more of the user `name`.
    fn has_room(&self, name: &str, limit: usize) -> bool {
        let own = self.by_name.get(name).copied().unwrap_or(0);
        admits(own + 1, self.total + 1, limit)
    }
}

/// Returns the part of a claim that `job` needs.
fn names_of(job: &Job) -> SmallVec<u64, 2> {
    let keys = job.keys.iter().map(|key| xxh3_64_with_seed(key, *SEED));
    keys.chain([job.client]).collect()
}

/// The programs of one inline batch, and their claim.
pub(super) type ClaimedPrograms = (Vec<Entry>, Claim);

fn overlaps(claim: &Claim, names: &[u64]) -> bool {
    names.iter().any(|name| claim.contains(name))
}

impl Queue {
    /// Returns `true` if another program of `user` may be queued.
    pub(super) fn has_room(&self, user: &UserLoad) -> bool {
        self.queued.has_room(&user.name, PROGRAMS_WAITING_MAX)
    }

    /// Returns `true` if the user `name` may start another batch.
    fn has_thread(&self, name: &str) -> bool {
        self.batches.has_room(name, PROGRAM_THREADS_MAX)
    }

    /// Returns `true` if another thread may find a program to run.
    pub(super) fn has_waiting(&self) -> bool {
        self.waiting.len() > self.inline && self.queued.by_name.keys().any(|name| self.has_thread(name))
    }

    /// Returns the number of programs that wait for the end of a turn.
    pub(super) fn inline_count(&self) -> usize {
        self.inline
    }

    /// Returns `true` if a program waits for a thread, and for no running batch. The time grows with the queue.
    pub(super) fn has_unblocked(&self) -> bool {
        let is_unblocked = |entry: &Entry| entry.inline.is_none() && !overlaps(&self.running, &entry.names);
        self.has_waiting() && self.waiting.iter().any(is_unblocked)
    }

    #[cfg(feature = "testing")]
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.running.is_empty()
    }

    /// Adds a program. Returns `false` if it must wait for a running batch or for a thread.
    pub(super) fn push(&mut self, job: Job, user: Arc<UserLoad>) -> bool {
        let names = names_of(&job);
        let is_free = !overlaps(&self.running, &names) && self.has_thread(&user.name);
        self.append(Entry {
            names,
            ..Entry::unqueued(job, user)
        });
        is_free
    }

    /// Adds an inline program. Returns it if it must wait for a running batch, or if many programs wait for threads.
    pub(super) fn push_inline(
        &mut self,
        job: Job,
        user: Arc<UserLoad>,
        program: ScriptInRange,
    ) -> Result<(), Job> {
        let names = names_of(&job);
        let has_backlog =
            self.waiting.len() - self.inline >= PROGRAMS_EXAMINED_MAX || !self.silent.is_empty();
        if has_backlog || overlaps(&self.running, &names) || !self.has_room(&user) {
            return Err(job);
        }
        self.inline += 1;
        self.append(Entry {
            names,
            inline: Some(program),
            ..Entry::unqueued(job, user)
        });
        Ok(())
    }

    fn append(&mut self, entry: Entry) {
        self.queued.add(&entry.user);
        self.submitted += 1;
        self.waiting.push_back(Entry {
            number: self.submitted,
            ..entry
        });
    }

    /// Removes the inline programs, in one batch for each range and user. Those that would overtake a program outside their batch
    /// stay, and wait for a thread.
    pub(super) fn take_inline(&mut self) -> Vec<ClaimedPrograms> {
        let mut batches: Vec<ClaimedPrograms> = Vec::new();
        // The batch that each range and user is filling.
        let mut open = FxHashMap::default();
        let mut passed_claim = Claim::default();
        for mut entry in std::mem::take(&mut self.waiting) {
            let place = entry.inline.map(|(_, group)| (group, Arc::as_ptr(&entry.user)));
            let own = place.and_then(|place| open.get(&place).copied());
            let own = own.filter(|at: &usize| batches[*at].0.len() < BATCH_PROGRAMS_MAX);
            // `running` already includes the batches of this call.
            let is_held = |name: &u64| {
                passed_claim.contains(name)
                    || (self.running.contains(name) && own.is_none_or(|at| !batches[at].1.contains(name)))
            };
            let Some(place) = place.filter(|_| self.silent.is_empty() && !entry.names.iter().any(is_held))
            else {
                entry.inline = None;
                passed_claim.extend(entry.names.iter());
                self.waiting.push_back(entry);
                continue;
            };
            let at = own.unwrap_or_else(|| {
                // Programs with keys in several ranges would make their batch a transaction.
                if place.0 != GroupId::META {
                    open.insert(place, batches.len());
                }
                batches.push(ClaimedPrograms::default());
                batches.len() - 1
            });
            let (jobs, claim) = &mut batches[at];
            self.queued.remove(&entry.user);
            self.running.extend(entry.names.iter());
            claim.extend(entry.names.iter());
            entry.tried_inline = entry.inline.take();
            jobs.push(entry);
        }
        self.inline = 0;
        batches
    }

    /// Removes the first program that may run, together with the later ones that would have to wait for it, and
    /// those that may be mixed with it. Parks the programs that it meets and that need a silent range.
    pub(super) fn take(&mut self, group_of: impl Fn(&[u8]) -> GroupId) -> Option<(Vec<Entry>, Claim)> {
        if !self.has_waiting() {
            return None;
        }
        let is_busy = self.batches.total >= BUSY_BATCHES;
        let mut jobs: Vec<Entry> = Vec::new();
        let mut claim = Claim::default();
        // The range of all programs so far, if others may be mixed with them.
        let mut mixed_group = None;
        let mut mixed_size_max = BATCH_PROGRAMS_MAX;
        let mut passed = Vec::new();
        let mut passed_claim = Claim::default();
        while jobs.len() < BATCH_PROGRAMS_MAX && (jobs.is_empty() || passed.len() < PROGRAMS_EXAMINED_MAX) {
            let Some(mut entry) = self.waiting.pop_front() else {
                break;
            };
            if self.must_park(&entry, &group_of) {
                self.inline -= usize::from(entry.inline.take().is_some());
                let first = self.first_parked.entry(entry.job.client).or_insert(entry.number);
                *first = entry.number.min(*first);
                self.parked.push(entry);
                continue;
            }
            // A program that shares a name with one that was passed over must not overtake it.
            let must_wait = overlaps(&self.running, &entry.names) || overlaps(&passed_claim, &entry.names);
            let is_related = overlaps(&claim, &entry.names);
            let group = ((is_busy || entry.tried_inline.is_some()) && !must_wait)
                .then(|| entry.mixable_group(&group_of))
                .flatten();
            let size_max = mixed_size_max.min(entry.mixed_size_max);
            let may_mix = |first: &Entry| {
                group.is_some()
                    && group == mixed_group
                    && jobs.len() < size_max
                    && Arc::ptr_eq(&first.user, &entry.user)
            };
            let fits = match jobs.first() {
                _ if must_wait || (entry.inline.is_some() && !is_related) => false,
                None => self.has_thread(&entry.user.name),
                Some(first) if is_mixed(&jobs) => may_mix(first),
                Some(first) => is_related || may_mix(first),
            };
            if fits {
                self.inline -= usize::from(entry.inline.take().is_some());
                entry.is_unrelated = !jobs.is_empty() && !is_related;
                mixed_group = group.filter(|_| jobs.is_empty() || group == mixed_group);
                mixed_size_max = size_max;
                self.queued.remove(&entry.user);
                claim.extend(entry.names.iter());
                jobs.push(entry);
            } else {
                passed_claim.extend(entry.names.iter());
                passed.push(entry);
            }
        }
        self.put_back(passed);
        self.batches.add(&jobs.first()?.user);
        self.running.extend(&claim);
        Some((jobs, claim))
    }

    fn must_park(&self, entry: &Entry, group_of: impl Fn(&[u8]) -> GroupId) -> bool {
        let mut keys = entry.job.keys.iter().chain(&entry.stalled_at);
        !self.silent.is_empty()
            && (self
                .first_parked
                .get(&entry.job.client)
                .is_some_and(|first| *first < entry.number)
                || keys.any(|key| self.silent.contains_key(&group_of(key))))
    }

    fn put_back(&mut self, entries: Vec<Entry>) {
        entries
            .into_iter()
            .rev()
            .for_each(|entry| self.waiting.push_front(entry));
    }

    /// Notes that a batch of `user` no longer needs its thread.
    pub(super) fn return_thread(&mut self, user: &UserLoad) {
        self.batches.remove(user);
    }

    /// Ends the batch that has `claim`, and returns its `deferred` programs to the queue, before all others.
    pub(super) fn release(&mut self, claim: &Claim, mut deferred: Vec<Entry>) {
        for name in claim {
            self.running.remove(name);
        }
        for entry in &mut deferred {
            entry.is_unrelated = false;
            self.queued.add(&entry.user);
        }
        self.put_back(deferred);
    }

    /// Notes that `group`, which holds `key`, does not answer.
    pub(super) fn note_silent(&mut self, group: GroupId, key: Bytes) {
        self.silent.insert(group, Some(key));
    }

    /// Returns the silent ranges that need a probe, each with a key. The caller must report the result to `on_probe`.
    pub(super) fn take_probes(&mut self) -> Vec<(GroupId, Bytes)> {
        let silent = self.silent.iter_mut();
        silent
            .filter_map(|(group, key)| Some((*group, key.take()?)))
            .collect()
    }

    /// Handles the result of a probe. A range for which no program waits is not probed again.
    pub(super) fn on_probe(&mut self, group: GroupId, key: Bytes, is_answered: bool) {
        if is_answered || self.parked.is_empty() {
            self.silent.remove(&group);
            self.unpark();
        } else {
            self.note_silent(group, key);
        }
    }

    /// Makes all parked programs wait again in their old order. `take` parks those that still need a silent range.
    fn unpark(&mut self) {
        self.first_parked.clear();
        if !self.parked.is_empty() {
            self.waiting.extend(self.parked.drain(..));
            self.waiting.make_contiguous().sort_by_key(|entry| entry.number);
        }
    }

    /// Removes the programs whose deadline has passed, and returns each with its outcome.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<(Job, Outcome)> {
        let is_due = |entry: &Entry| entry.job.deadline <= now;
        for entry in self
            .parked
            .iter()
            .chain(&self.waiting)
            .filter(|entry| is_due(entry))
        {
            self.queued.remove(&entry.user);
        }
        let parked = self.parked.extract_if(.., |entry| is_due(entry));
        let mut expired: Vec<_> = parked
            .map(|entry| (entry.job, Outcome::Refused(Refusal::NotLeader(None))))
            .collect();
        if !expired.is_empty() {
            self.unpark();
        }
        if self.waiting.iter().any(is_due) {
            let (due, left): (VecDeque<_>, _) = self.waiting.drain(..).partition(is_due);
            self.waiting = left;
            self.inline -= due.iter().filter(|entry| entry.inline.is_some()).count();
            expired.extend(
                due.into_iter()
                    .map(|entry| (entry.job, Outcome::Refused(Refusal::Overloaded))),
            );
        }
        expired
    }
}
