//! The state against which the commands of programs run.
//!
//! Only the rows of keys and member rows exist here. Writes to all other rows are ignored, because each range
//! maintains its own counters, index of deadlines, garbage rows and history when it installs the changes.
//!
//! If the changes exceed one log entry, the rows of all new collections and long values are staged, whichever commands
//! have written them. A large copy is always staged, because the workspace never holds its rows. Smaller results
//! stay in the `Install`, which saves round trips and lets feeds record them.

use super::cache::{Cache, FetchedKey, Source, shift_fields};
use super::field_expiry::first_replaced_deadline;
use super::history::{EarlierChanges, History};
use super::listing;
use super::rows::{FIRST_VERSION, Rows};
use super::staging::{self, StagedValues};
use crate::answer::{self, Answer, Failure, Page};
use crate::command::{Command, DecodedStep};
use crate::encoding::Slice;
use crate::events;
use crate::feature_level::ATOMIC_LEVEL;
use crate::info::Keys;
use crate::install::{Install, Receipt};
use crate::keyspace::applier::Applier;
use crate::keyspace::budget::{Budget, BulkSizes};
use crate::keyspace::change::{Change, CollectionChange, Content};
use crate::keyspace::head::{Summary, weight};
use crate::keyspace::long_value::{PIECE_FAMILY, ValueId};
use crate::keyspace::members;
use crate::keyspace::notices::{Notices, NoticesMark};
use crate::keyspace::state::{Counters, user_key, user_row_key, user_rows};
use crate::limits::{EARLIER_CHANGES_BYTES_MAX, GET_MANY_BYTES_MAX, HIDDEN_ELEMENTS_MIN};
use crate::operands::{Step, Watched};
use crate::point_read;
use crate::query::Query;
use crate::record::Record;
use crate::tree::Tree;
use crate::txn::footprint::Footprint;
use crate::txn::run::shift;
use crate::types::hash::{FieldAction, HashOperation};
use crate::types::keys::KeyCommand;
use crate::types::reap::ReapOperation;
use crate::types::typed::{Typed, TypedOperation};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// A number of versions that no request uses up.
const REQUEST_VERSIONS_MAX: u64 = 1 << 32;
/// The number of new collections, apart from copies, that may be staged because the changes exceed one log
/// entry. Each takes at least two commits in sequence, and leaves a gap in feeds.
const STAGED_COLLECTIONS_MAX: usize = 64;

/// The work that each command of a workspace may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allowance {
    /// The command may take seconds.
    Full,
    /// The command may do as much as one that its range runs.
    Short,
    /// A command has needed more than `Short`. Its answer is wrong, so its program must run again.
    Exceeded,
}

/// The keys that a batch of programs has fetched, and the changes that it has made to them.
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct Workspace<'s> {
    rows: Rows<'s>,
    source: &'s dyn Source,
    version: u64,
    /// See [`Install::sampled`].
    sampled: Option<(Bytes, Bytes)>,
    /// The notices of the commands, and their state at the last checkpoint.
    pub notices: Notices,
    noticed: NoticesMark,
    /// The sizes from which commands hide and stage rows. With `None`, they do neither.
    pub bulk: Option<BulkSizes>,
    /// The work that each command may do.
    pub allowance: Allowance,
    /// Whether to stage all new collections, however small the changes are.
    pub always_stages: bool,
    /// Whether a command has renamed or copied a key.
    pub has_copied: bool,
    /// Whether a command has read the time or a deadline, from which its client can tell the programs' time.
    pub has_shown_time: bool,
    /// The number of requests that have used a stream.
    stream_requests: usize,
    /// The first future deadline that a command has requested for a field of a hash.
    first_field_deadline: Option<u64>,
    /// The result of `staging::stage` for each key that was staged.
    staged: BTreeMap<Bytes, (Bytes, u64)>,
    /// The long values that were staged in each fetched collection.
    staged_values: BTreeMap<Bytes, StagedValues>,
    earlier_changes: EarlierChanges,
    /// The changes of the earlier programs, if they are kept.
    history: History,
    /// Whether a program or a pipelined command has run behind another one that may have changed a key.
    may_have_overwritten: bool,
}

impl<'s> Workspace<'s> {
    /// Creates a workspace, and fetches `keys`. Other keys are fetched when a command reaches them.
    pub fn new(source: &'s dyn Source, keys: &[Bytes]) -> Workspace<'s> {
        let mut rows = Rows::new(source);
        rows.cache.get_mut().load(keys.iter().map(|key| &key[..]));
        Workspace {
            rows,
            source,
            version: FIRST_VERSION,
            sampled: None,
            notices: Notices::default(),
            noticed: NoticesMark::default(),
            bulk: None,
            allowance: Allowance::Full,
            always_stages: false,
            has_copied: false,
            has_shown_time: false,
            stream_requests: 0,
            first_field_deadline: None,
            staged: BTreeMap::new(),
            staged_values: BTreeMap::new(),
            earlier_changes: EarlierChanges::Lost,
            history: History::default(),
            may_have_overwritten: false,
        }
    }

    /// Selects the treatment of the changes that later programs overwrite. Call it before the first request.
    pub fn set_earlier_changes(&mut self, earlier_changes: EarlierChanges) {
        self.earlier_changes = earlier_changes;
        self.rows.unrecorded = (earlier_changes == EarlierChanges::Kept).then(BTreeSet::new);
    }

    /// Runs an encoded command or query that names its keys, and returns its encoded answer.
    pub fn run(&mut self, request: Step<'_>) -> Bytes {
        let answer = self.run_at(request, None);
        // Copied rows count against the limit of a transaction, and staged ones do not.
        if self.has_copied && answer == answer::failed(Failure::TooMuch) {
            self.bulk = self.bulk.map(BulkSizes::staging_all);
            return self.run_at(request, None);
        }
        answer
    }

    /// Runs a single command or query as [`Self::run`] does, but encodes neither the request nor the answer
    /// of a data type. The request must not be a transaction, which only [`Self::run`] repeats with staged
    /// copies.
    pub fn call(&mut self, request: &DecodedStep<'_>) -> Answer {
        self.with_applier(request, None, |applier| answer_of(applier, request))
            .unwrap_or_else(Answer::Failed)
    }

    /// Runs an encoded command that another server has executed at the time `ms`, and returns its encoded
    /// answer. The command has no limit on its work. The source's time must be 0, so that no key expires.
    pub fn replay(&mut self, command: &[u8], ms: u64) -> Bytes {
        self.run_at(Step::Write(Slice(command)), Some(ms))
    }

    fn run_at(&mut self, request: Step<'_>, replayed_at: Option<u64>) -> Bytes {
        let decoded = match request {
            Step::Read(query) => Query::decode(query.0).map(DecodedStep::Read),
            Step::Write(command) => Command::decode(command.0).map(DecodedStep::Write),
        };
        let Ok(decoded) = decoded else {
            return answer::failed(Failure::Undecodable);
        };
        if let DecodedStep::Write(Command::Exec {
            watched,
            steps,
            bytes_max,
            is_pipeline: true,
        }) = &decoded
        {
            self.may_have_overwritten = true;
            if self.earlier_changes == EarlierChanges::Kept && watched.is_empty() && steps.len() > 1 {
                let answer = self.run_pipeline(steps, *bytes_max);
                return answer
                    .inspect_err(|_| self.roll_back())
                    .unwrap_or_else(answer::failed);
            }
        }
        self.with_applier(&decoded, replayed_at, |applier| applier.step(&decoded))
            .unwrap_or_else(answer::failed)
    }

    /// Runs the joined commands of a pipeline as `Command::Exec` does, and records the changes between them. They must
    /// be the only request of their program, because the caller rolls back after a failure.
    fn run_pipeline(&mut self, steps: &[Step<'_>], bytes_max: u64) -> Result<Bytes, Failure> {
        let mut answers = Vec::with_capacity(steps.len());
        let mut bytes = 0;
        for step in steps {
            let step = step.decode().map_err(|_| Failure::Undecodable)?;
            self.record_changes();
            let answer = self.with_applier(&step, None, |applier| applier.step(&step))?;
            bytes += answer.len() as u64;
            if bytes > bytes_max.min(GET_MANY_BYTES_MAX as u64) {
                return Err(Failure::AnswerTooLong);
            }
            // A change of staged rows cannot be recorded, so that command must run alone.
            if self.history.bytes > EARLIER_CHANGES_BYTES_MAX || self.needs_staging() {
                return Err(Failure::TooMuch);
            }
            answers.push(answer);
        }
        Ok(answer::many(&answers))
    }

    /// Adds the changes since the last call to the history, if it is kept. No collection may need staging.
    fn record_changes(&mut self) {
        let Some(unrecorded) = self.rows.unrecorded.as_mut().map(std::mem::take) else {
            return;
        };
        let cache = self.rows.cache.borrow();
        for row in unrecorded.range::<[u8], _>(user_rows()) {
            let key = user_key(row).expect("only user rows lie between the bounds");
            let fetched = &cache.keys[key];
            let record = self.rows.changes[row].clone().and_then(Record::decode);
            let record = record.map(|record| shift_fields(record, fetched.head.skew_ms));
            let generation = record.as_ref().and_then(Summary::of).map(|new| new.generation);
            let previous = self
                .history
                .generation(key, fetched.summary().map(|old| old.generation));
            let change = self.change(key, fetched, record.as_ref(), Some((previous, &unrecorded)));
            let encoded = postcard::to_vec(&change).expect("these types always encode");
            self.history.add(row.slice_ref(key), encoded, generation);
        }
    }

    /// Fetches the keys of `request`, and returns the result of `run`, which must apply that request.
    fn with_applier<T>(
        &mut self,
        request: &DecodedStep<'_>,
        replayed_at: Option<u64>,
        run: impl FnOnce(&mut Applier<'_, Rows<'s>>) -> T,
    ) -> Result<T, Failure> {
        match request.keys() {
            Keys::Named(keys) => self.rows.cache.get_mut().load(keys.iter().map(|(key, _)| key.0)),
            keys if !Footprint::of(keys).has_spans() => {}
            _ => return Err(Failure::Undecodable),
        }
        self.rows.cache.get_mut().ranked.clear();
        self.rows.cache.get_mut().is_copying = false;
        self.note(request);
        let expiring_hashes = std::mem::take(&mut self.rows.cache.get_mut().expiring_hashes);
        let copies = self.rows.shared.len();
        let bulk = if self.stages_all() {
            self.bulk.map(BulkSizes::staging_all)
        } else {
            self.bulk
        };
        let mut applier = Applier::begin(&mut self.rows);
        applier.budget = match (replayed_at, self.allowance) {
            (Some(_), _) => Budget::unlimited(),
            (None, Allowance::Full) => Budget::of_program(bulk),
            (None, Allowance::Short | Allowance::Exceeded) => Budget::of_short_program(bulk),
        };
        applier.replayed_at = replayed_at;
        applier.counters = Counters::of_copies(self.source.time(), self.version);
        applier.notices = std::mem::take(&mut self.notices);
        for key in &expiring_hashes {
            delete_if_expired(&mut applier, key);
        }
        let answer = run(&mut applier);
        if self.allowance == Allowance::Short && applier.budget.was_exceeded.get() {
            self.allowance = Allowance::Exceeded;
        }
        self.version = applier.counters.version;
        self.notices = applier.notices;
        self.rows.end_request();
        if self.rows.shared.len() > copies {
            // A transaction that fails returns its versions, but the generation of a copy must not be used
            // again.
            self.version += REQUEST_VERSIONS_MAX;
        }
        Ok(answer)
    }

    /// Returns `true` if a request has used a stream, whose IDs and idle times depend on the programs' time.
    pub fn has_used_stream(&self) -> bool {
        self.stream_requests > 0
    }

    /// Notes the copies, the deadlines of fields and the ranks that `step` and its own steps request.
    fn note(&mut self, step: &DecodedStep<'_>) {
        match step {
            DecodedStep::Write(Command::Key(KeyCommand::Rename { .. } | KeyCommand::Copy { .. })) => {
                self.has_copied = true;
                self.rows.cache.get_mut().is_copying = true;
            }
            DecodedStep::Write(Command::Typed(Typed {
                operation: TypedOperation::Fields(fields),
                ..
            })) => {
                let now = self.source.time();
                let requested = fields
                    .lifetime
                    .deadline(now, None)
                    .flatten()
                    .filter(|at| *at > now);
                self.first_field_deadline = self.first_field_deadline.into_iter().chain(requested).min();
            }
            DecodedStep::Read(Query::Expiry { .. }) => self.has_shown_time = true,
            DecodedStep::Read(Query::Typed(typed)) | DecodedStep::Write(Command::Typed(typed))
                if matches!(
                    typed.operation,
                    TypedOperation::Stream(_) | TypedOperation::Redis7Stream(_)
                ) =>
            {
                self.stream_requests += 1;
            }
            DecodedStep::Read(Query::Typed(Typed {
                operation: TypedOperation::Fields(fields),
                ..
            })) => self.has_shown_time |= matches!(fields.action, FieldAction::Inspect { .. }),
            DecodedStep::Read(Query::Typed(typed)) | DecodedStep::Write(Command::Typed(typed))
                if typed.operation.uses_index() =>
            {
                let key = typed.keys.last().map(|key| Bytes::copy_from_slice(key.0));
                self.rows.cache.get_mut().ranked.extend(key);
            }
            DecodedStep::Write(
                Command::Exec { steps, watched, .. } | Command::Transaction { steps, watched },
            ) => {
                self.rows.cache.get_mut().load_watched(watched);
                for step in steps.iter().flat_map(Step::decode) {
                    self.note(&step);
                }
            }
            _ => {}
        }
    }

    /// Returns `true` if all new collections that have member rows are staged.
    fn stages_all(&self) -> bool {
        self.bulk.is_some() && (self.always_stages || !self.rows.changed.fits_one_entry())
    }

    /// Returns `true` if the member rows of this `generation` of `key` are staged.
    fn is_staged(&self, key: &[u8], generation: u64) -> bool {
        generation > FIRST_VERSION
            && (self.stages_all()
                || self
                    .rows
                    .shared
                    .contains_key(&members::prefix_key(key, generation)[..]))
    }

    /// Returns the keys whose member rows are staged, each with its head.
    fn staged_heads(&self) -> impl Iterator<Item = (Bytes, Bytes)> {
        let changes = self.rows.changes.range::<[u8], _>(user_rows());
        changes.filter_map(|(row, value)| {
            let key = user_key(row)?;
            let record = Record::decode(value.clone()?)?;
            let skew_ms = self.rows.cache.borrow().keys.get(key)?.head.skew_ms;
            let is_staged = self.is_staged(key, Summary::of(&record)?.generation);
            is_staged.then(|| (Bytes::copy_from_slice(key), shift_fields(record, skew_ms).value))
        })
    }

    /// Returns `true` if the new pieces of long values in fetched collections are staged.
    fn stages_values(&self) -> bool {
        let pieces = self.rows.new_pieces as u64;
        pieces > 0 && (self.stages_all() || self.bulk.is_some_and(|sizes| pieces >= sizes.staged_rows))
    }

    /// Returns the new pieces of long values in the collection that was `fetched` from `key`, if the key still holds it.
    fn new_pieces(&self, key: &[u8], fetched: &FetchedKey) -> Option<Vec<(Slice<'_>, Slice<'_>)>> {
        let generation = fetched.summary()?.generation;
        let row = self.rows.changes.get(&user_row_key(key)[..])?.as_ref()?;
        Summary::in_row(row).filter(|summary| summary.generation == generation)?;
        let prefix = members::prefix(key, generation);
        let [start, end] =
            [PIECE_FAMILY, PIECE_FAMILY + 1].map(|family| Bytes::from([&prefix[..], &[family]].concat()));
        let rows = self.rows.changes.range(start..end);
        let pieces =
            rows.filter_map(|(row, value)| Some((Slice(&row[prefix.len()..]), Slice(value.as_ref()?))));
        Some(Vec::from_iter(pieces)).filter(|pieces| !pieces.is_empty())
    }

    /// Returns `true` if [`Self::stage`] has work to do, which can take long.
    pub fn needs_staging(&self) -> bool {
        // A batch calls this for each program, so the usual case must not visit the changed keys.
        self.stages_values()
            || ((self.stages_all() || !self.rows.shared.is_empty()) && self.staged_heads().next().is_some())
    }

    /// Returns `true` if some changes are member rows of new collections, or pieces of new long values.
    pub fn has_stageable_rows(&self) -> bool {
        self.rows.changed.rows > self.rows.unstageable.rows
    }

    /// Returns `true` if the changes exceed one log entry even when all new collections are staged.
    pub fn has_too_many_changes(&self) -> bool {
        !self.rows.unstageable.fits_one_entry()
    }

    /// Returns `true` if the changes exceed one log entry, and have too many new collections to stage them.
    /// Copies that share the rows of their source do not count.
    pub fn has_too_many_collections(&self) -> bool {
        !self.rows.changed.fits_one_entry()
            && self.staged_heads().count() > STAGED_COLLECTIONS_MAX + self.rows.shared.len()
    }

    /// Sends the rows that are staged to their ranges, for as long as `is_wanted` returns `true`. The changes
    /// may be installed only if it returns `true` and the source has not failed.
    pub fn stage(&mut self, is_wanted: &dyn Fn() -> bool) -> bool {
        let stage = |(key, head): (Bytes, Bytes)| {
            staging::stage(&self.rows, self.source, (&key, &head), is_wanted).map(|staged| (key, staged))
        };
        let Some(staged) = self.staged_heads().map(stage).collect() else {
            return false;
        };
        self.staged = staged;
        let mut staged_values = BTreeMap::new();
        if self.stages_values() {
            for (key, fetched) in &self.rows.cache.borrow().keys {
                let Some(pieces) = self.new_pieces(key, fetched) else {
                    continue;
                };
                let Some(values) = staging::stage_values(self.source, (key, fetched), &pieces, is_wanted)
                else {
                    return false;
                };
                staged_values.insert(key.clone(), values);
            }
        }
        self.staged_values = staged_values;
        true
    }

    /// Notes that the workspace serves independent programs, one of which has declared these fetched `keys`.
    pub fn sample(&mut self, keys: &[Bytes]) {
        self.sampled = keys.iter().min().cloned().zip(keys.iter().max().cloned());
    }

    /// Keeps the changes so far, so that [`Self::roll_back`] no longer undoes them. Call it before each program, and
    /// only while [`Self::needs_staging`] returns `false`.
    pub fn checkpoint(&mut self) {
        self.may_have_overwritten |= !self.rows.changes.is_empty();
        self.record_changes();
        self.history.checkpoint();
        self.rows.checkpoint();
        self.noticed = self.notices.mark();
    }

    /// Undoes the changes since the last checkpoint.
    pub fn roll_back(&mut self) {
        self.notices.roll_back(self.noticed);
        self.history.roll_back();
        self.rows.roll_back();
    }

    /// Returns the number of changed rows, and their total size in bytes with that of the earlier changes.
    pub fn changed(&self) -> (usize, usize) {
        (
            self.rows.changed.rows,
            self.rows.changed.bytes + self.history.bytes,
        )
    }

    /// Returns the changed keys in ascending order, each with whether it now exists.
    pub fn changed_keys(&self) -> impl Iterator<Item = (Bytes, bool)> {
        self.rows
            .changes
            .range::<[u8], _>(user_rows())
            .filter_map(|(row, value)| Some((row.slice_ref(user_key(row)?), value.is_some())))
    }

    /// Returns the keys that were created or deleted in ascending order, each with whether it now exists.
    pub fn created_and_deleted_keys(&self) -> impl Iterator<Item = (Bytes, bool)> {
        let cache = self.rows.cache.borrow();
        self.changed_keys()
            .filter(move |(key, exists)| cache.keys[key].row.is_some() != *exists)
    }

    /// Makes `page`, with which a range has answered the scan `query`, show the changes. Returns `None` if matching
    /// the scan's pattern against the changed keys takes more than `steps`.
    pub fn merge_changes(&self, query: &Query<'_>, page: &mut Page, steps: usize) -> Option<()> {
        listing::merge_changes(&self.rows, query, page, steps)
    }

    /// Returns each fetched key with the version that it had, in ascending order.
    pub fn versions(&self) -> Vec<(Bytes, Option<u64>)> {
        let cache = self.rows.cache.borrow();
        cache
            .keys
            .iter()
            .map(|(key, fetched)| (key.clone(), fetched.version()))
            .collect()
    }

    /// Returns `true` if a transaction relies on the version of an absent key, which only an `Install` checks.
    pub fn has_absences(&self) -> bool {
        let cache = self.rows.cache.borrow();
        cache.keys.values().any(|fetched| fetched.absence.is_some())
    }

    /// Returns the encoded `Command::Install` with all changes, or `None` if no key has changed.
    pub fn install(&self) -> Option<Bytes> {
        self.install_with(None)
    }

    /// Returns the command as [`Self::install`] does, for delegated programs that have these `replies`.
    ///
    /// # Panics
    ///
    /// Panics if `routing_key` was not fetched.
    pub fn install_with_receipt(&self, routing_key: &[u8], replies: Vec<Slice<'_>>) -> Option<Bytes> {
        let position = self
            .rows
            .cache
            .borrow()
            .keys
            .keys()
            .position(|key| key == routing_key);
        let routing_check = position.expect("the routing key was fetched") as u32;
        self.install_with(Some(Receipt::Replies {
            routing_check,
            replies,
        }))
    }

    /// Returns the first time at which a key or a field in the workspace's rows expires.
    pub fn first_deadline(&self) -> Option<u64> {
        let cache = self.rows.cache.borrow();
        let fetched = cache.keys.values().map(|fetched| &fetched.row);
        let changed = self.rows.changes.range::<[u8], _>(user_rows());
        let rows = fetched.chain(changed.map(|(_, row)| row)).flatten();
        rows.filter_map(|row| point_read::first_deadline(row)).min()
    }

    pub(super) fn install_with(&self, receipt: Option<Receipt<'_>>) -> Option<Bytes> {
        let cache = self.rows.cache.borrow();
        let mut changed = Vec::new();
        let mut growth = 0;
        for (row, value) in self.rows.changes.range::<[u8], _>(user_rows()) {
            let key = user_key(row).expect("only user rows lie between the bounds");
            let fetched = cache
                .keys
                .get(key)
                .expect("a key is fetched before it is changed");
            let old = fetched.head.record.as_ref().map(Record::to_row);
            let size = |row: Option<&Bytes>| row.map_or(0, |row| weight(row, row.len()) as i64);
            let summary = |row: &Option<Bytes>| Summary::in_row(row.as_ref()?);
            growth += match summary(&old).zip(summary(value)) {
                // A hidden interval makes the head longer, but a full disk must accept it.
                Some((old, new)) if new.due.is_some() && new.length < old.length => {
                    new.member_bytes as i64 - old.member_bytes as i64
                }
                _ => size(value.as_ref()) - size(old.as_ref()),
            };
            // A key that is absent before and after has a change too, because a client may be watching it.
            let record = value.clone().and_then(Record::decode);
            changed.push((
                key,
                fetched,
                record.map(|record| shift_fields(record, fetched.head.skew_ms)),
            ));
        }
        let mut changes = Vec::with_capacity(changed.len());
        for (key, fetched, record) in &changed {
            if let Some(unrecorded) = &self.rows.unrecorded {
                let is_current = !unrecorded.contains(&user_row_key(key)[..]);
                changes.extend(self.history.earlier(key, is_current));
            }
            changes.push(self.change(key, fetched, record.as_ref(), None));
        }
        // A replaced value keeps its space for some time, so rewriting is growth too. Removing members may update others.
        let rewrites = |change: &Change<'_>| {
            let is_update = matches!(&change.content, Content::Collection(new) if !new.is_new || is_clean_up(&cache.keys[change.key.0], new));
            !is_update && change.content.writes_values()
        };
        let position = |key: &Bytes| cache.keys.range::<Bytes, _>(..key).count() as u32;
        let install = Install {
            grows: growth > 0
                || changes.iter().any(rewrites)
                || receipt.as_ref().is_some_and(Receipt::is_long),
            sampled: self
                .sampled
                .as_ref()
                .map(|(least, greatest)| (position(least), position(greatest))),
            checks: checks(&cache),
            changes,
            field_deadlines: self.field_deadlines(&changed),
            omits_changes: self.earlier_changes == EarlierChanges::Omitted && self.may_have_overwritten,
            receipt,
        };
        (!changed.is_empty()).then(|| install.encode())
    }

    /// Returns [`Install::field_deadlines`] for the `changed` keys, each of which has its old and its new state.
    fn field_deadlines<'k>(
        &self,
        changed: &[(&'k [u8], &FetchedKey, Option<Record>)],
    ) -> Vec<(Slice<'k>, u64)> {
        let mut deadlines = Vec::new();
        for (key, fetched, record) in changed {
            if let Some(record) = record
                && let Some(deadline) =
                    first_replaced_deadline(&self.rows, key, fetched, record, self.source.time())
                && self.source.allows(ATOMIC_LEVEL)
            {
                deadlines.push((Slice(key), deadline));
            }
        }
        deadlines
    }

    /// Returns the encoded `Command::Install` that changes nothing, and only checks the versions of all fetched keys.
    pub fn check(&self) -> Bytes {
        Install::of_checks(checks(&self.rows.cache.borrow()))
    }

    /// Returns `true` if a fetched hash has a field with a deadline. Its version does not show when that field expires.
    pub fn has_fetched_field_deadline(&self) -> bool {
        let cache = self.rows.cache.borrow();
        let rows = cache.keys.values().filter_map(|fetched| fetched.row.as_deref());
        let mut summaries = rows.filter_map(Summary::in_row);
        summaries.any(|summary| summary.first_field_deadline().is_some())
    }

    /// Returns the least time to live among the deadlines that the programs have set, in milliseconds.
    pub fn shortest_lifetime_ms(&self) -> Option<u64> {
        let cache = self.rows.cache.borrow();
        let new_deadline = |(row, value): (&Bytes, &Option<Bytes>)| {
            let deadline = Record::decode(value.clone()?)?.deadline;
            deadline.filter(|_| user_key(row).and_then(|key| cache.keys.get(key)?.deadline) != deadline)
        };
        let rows = self.rows.changes.range::<[u8], _>(user_rows());
        Some(
            rows.filter_map(new_deadline)
                .chain(self.first_field_deadline)
                .min()?
                .saturating_sub(self.source.time()),
        )
    }

    /// Returns the change that gives `key` this `record`. It is relative to the `fetched` row, unless `since` holds the
    /// generation of the key's collection at a later point, and the rows that have changed after that point.
    fn change<'a>(
        &'a self,
        key: &'a [u8],
        fetched: &FetchedKey,
        record: Option<&'a Record>,
        since: Option<(Option<u64>, &'a BTreeSet<Bytes>)>,
    ) -> Change<'a> {
        let deadline = match record.and_then(|record| record.deadline) {
            kept if kept == fetched.deadline => fetched.head.record.as_ref().and_then(|old| old.deadline),
            new => shift(new, fetched.head.skew_ms),
        };
        let content = match record.map(|record| (Slice(&record.value), Summary::of(record))) {
            None => Content::Deleted,
            Some((value, None)) => Content::String(value),
            Some((_, Some(summary))) if self.is_staged(key, summary.generation) => {
                let (head, until) = self
                    .staged
                    .get(key)
                    .expect("rows are staged before their head is installed");
                Content::Staged {
                    head: Slice(head),
                    until: *until,
                }
            }
            Some((head, Some(summary))) => {
                let previous = since.map_or(fetched.summary().map(|old| old.generation), |(previous, _)| {
                    previous
                });
                let is_new = summary.is_packed() || previous != Some(summary.generation);
                let prefix = members::prefix(key, summary.generation);
                let bounds = prefix.clone()..members::end_of(&prefix);
                let rows: Vec<_> = match since {
                    Some((_, rows)) => rows
                        .range(bounds)
                        .map(|row| (row, &self.rows.changes[row]))
                        .collect(),
                    None => self.rows.changes.range(bounds).collect(),
                };
                let staged = self.staged_values.get(key);
                let rows = rows.into_iter().filter(|(row, value)| match value {
                    Some(_) => staged.is_none() || ValueId::of_piece(&row[prefix.len()..]).is_none(),
                    None => !is_new,
                });
                let members =
                    rows.map(|(row, value)| (Slice(&row[prefix.len()..]), value.as_deref().map(Slice)));
                let collection = CollectionChange {
                    head,
                    is_new,
                    members: members.collect(),
                };
                match staged {
                    Some(StagedValues { ids, until }) => Content::StagedValues {
                        collection,
                        values: ids.clone(),
                        until: *until,
                    },
                    None => Content::Collection(collection),
                }
            }
        };
        Change {
            key: Slice(key),
            content,
            deadline,
        }
    }
}

/// Runs `request` as `Applier::step` does, and returns its decoded answer.
fn answer_of(applier: &mut Applier<'_, Rows<'_>>, request: &DecodedStep<'_>) -> Answer {
    let clock = applier.counters.clock;
    let result = match request {
        DecodedStep::Read(Query::Typed(typed)) => typed
            .read(&*applier.state, &applier.budget, (&applier.counters, clock))
            .expect("no deadline lies between the clock and itself"),
        DecodedStep::Write(command @ Command::Typed(typed)) => {
            let noticed = applier.notices.list.len();
            let result = typed.write(applier);
            if applier.notices.is_on {
                events::add(&mut applier.notices, noticed, command, clock);
            }
            result
        }
        // Most other answers are a stored row or a constant, so their encoding costs nothing.
        _ => return Answer::decode(applier.step(request)).expect("this node has encoded it"),
    };
    result.map_or_else(Answer::Failed, Answer::Tree)
}

/// Deletes the hash at `key` if all its fields have expired, so that no command finds an empty hash.
fn delete_if_expired(applier: &mut Applier<'_, Rows<'_>>, key: &[u8]) {
    let length = DecodedStep::Read(Query::Typed(Typed::of_key(key, HashOperation::Length)));
    if answer_of(applier, &length) == Answer::Tree(Tree::count(0_u64)) {
        let reap = Command::Typed(Typed::of_key(key, ReapOperation::ExpiredFields));
        answer_of(applier, &DecodedStep::Write(reap));
    }
}

/// Returns `true` if `new` replaces a collection with one that has many fewer elements
/// (`types/sorted_set/removal.rs`).
fn is_clean_up(old: &FetchedKey, new: &CollectionChange<'_>) -> bool {
    old.summary()
        .zip(Summary::decode(new.head.0))
        .is_some_and(|(old, new)| new.length + HIDDEN_ELEMENTS_MIN <= old.length)
}

fn checks<'c>(cache: &'c Cache<'_>) -> Vec<Watched<'c>> {
    let check = |(key, fetched): (&'c Bytes, &FetchedKey)| Watched {
        key: Slice(key),
        version: fetched.version().or(fetched.absence),
    };
    cache.keys.iter().map(check).collect()
}
