//! Sends the keys of a backup to the fenced spans of a cluster, or only counts them.

use crate::cut::Cluster;
use crate::disk_size::disk_bytes;
use crate::merge::{Chain, Records, Section};
use crate::pieces::{self, LOAD_MEMBERS_MAX};
use crate::target::{Limits, Routes};
use crate::{Progress, RateLimit, Result};
use flotilla_client::internal::protocol::collections::{Piece, PieceTotals};
use flotilla_client::internal::protocol::spans::{KeySpan, Record};
use flotilla_kv::database;
use flotilla_kv::head::with_shifted_fields;
use futures_util::future::Either;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::future::ready;

/// The number of sections that are read at once. Each needs about 8 MiB for its part.
const SECTIONS_AT_ONCE: usize = 4;
/// The number of `Load` requests in flight, over all sections.
const LOADS_IN_FLIGHT: usize = 12;
/// The protocol's limit for the records of one `Load`.
const LOAD_RECORDS_MAX: usize = 1024;
/// The size of the keys and values of one `Load`. Only a single record may exceed it.
const LOAD_BYTES_MAX: u64 = 1 << 20;
/// The latest deadline that a node accepts.
const DEADLINE_MAX: u64 = i64::MAX as u64;

/// The numbers of keys that a restore has processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The number of keys that were loaded.
    pub keys: u64,
    /// The size of these keys and their values.
    pub bytes: u64,
    /// The number of keys that were left out because their deadline had passed.
    pub expired: u64,
}

impl Tally {
    fn plus(self, other: Tally) -> Tally {
        Tally {
            keys: self.keys + other.keys,
            bytes: self.bytes + other.bytes,
            expired: self.expired + other.expired,
        }
    }
}

/// The treatment of the deadlines in a backup.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadlines {
    now_ms: u64,
    shift_ms: u64,
}

impl Deadlines {
    /// Creates the treatment for a load that starts at `now_ms`. With `shift_from`, the time that has passed since then is
    /// added to each deadline.
    pub(super) fn new(now_ms: u64, shift_from: Option<u64>) -> Deadlines {
        let shift_ms = shift_from.map_or(0, |time_ms| now_ms.saturating_sub(time_ms));
        Deadlines { now_ms, shift_ms }
    }

    /// Returns the record with its new deadline, or `None` if that has passed.
    fn apply(self, mut record: Record) -> Option<Record> {
        let shifted = |deadline: u64| deadline.saturating_add(self.shift_ms).min(DEADLINE_MAX);
        record.deadline = record.deadline.map(shifted);
        if record.collection.is_some()
            && let Some(head) = with_shifted_fields(&record.value, self.shift_ms.cast_signed())
        {
            record.value = head;
        }
        record
            .deadline
            .is_none_or(|deadline| deadline > self.now_ms)
            .then_some(record)
    }
}

/// The content of one `Load`: a span with all of its keys, or one key with one of several pieces.
struct Batch {
    span: KeySpan,
    records: Vec<Record>,
    tally: Tally,
    /// The totals of the pieces before this one, or `None` if the batch holds whole keys.
    earlier: Option<PieceTotals>,
}

/// Returns the piece of `record` if it is one of several.
fn partial(record: &Record) -> Option<&Piece> {
    record.collection.as_ref().filter(|piece| !piece.is_whole())
}

/// Returns the numbers that loading `record` adds.
fn tally_of(record: &Record) -> Tally {
    Tally {
        keys: u64::from(!record.is_continuation()),
        bytes: pieces::size(
            database::split(&record.key).1,
            &record.value,
            record.collection.as_ref(),
        ),
        expired: 0,
    }
}

/// Divides the keys of a section into batches whose spans cover it without a gap.
struct Batches {
    records: Records,
    deadlines: Deadlines,
    /// The keys that no batch has covered yet.
    rest: Option<KeySpan>,
    /// The first record of the next batch.
    held: Option<Record>,
    /// The totals of the current collection's pieces so far.
    totals: PieceTotals,
}

impl Batches {
    async fn open(chain: &Chain, section: &Section, deadlines: Deadlines) -> Result<Batches> {
        Ok(Batches {
            records: chain.read(section).await?,
            deadlines,
            rest: Some(section.span.clone()),
            held: None,
            totals: PieceTotals::default(),
        })
    }

    async fn next(&mut self) -> Result<Option<Batch>> {
        let Some(mut span) = self.rest.take() else {
            return Ok(None);
        };
        let mut records = Vec::new();
        let mut tally = Tally::default();
        let mut members = 0;
        while let Some(record) = self.next_live(&mut tally).await? {
            let with_record = tally.plus(tally_of(&record));
            if let Some(piece) = partial(&record).filter(|_| record.key == span.start) {
                let own = pieces::span_of(&record.key, &record.key);
                self.rest = if piece.next.is_some() {
                    Some(span)
                } else {
                    span.after(own.end.clone())
                };
                let earlier = Some(self.totals.advance(piece));
                return Ok(Some(Batch {
                    span: own,
                    records: vec![record],
                    tally: with_record,
                    earlier,
                }));
            }
            members += pieces::member_count(record.collection.as_ref());
            let is_full = records.len() == LOAD_RECORDS_MAX
                || with_record.bytes > LOAD_BYTES_MAX
                || members > LOAD_MEMBERS_MAX;
            if (is_full && !records.is_empty()) || partial(&record).is_some() {
                self.rest = span.after(Some(record.key.clone()));
                span.end = Some(record.key.clone());
                self.held = Some(record);
                break;
            }
            tally = with_record;
            records.push(record);
        }
        Ok(Some(Batch {
            span,
            records,
            tally,
            earlier: None,
        }))
    }

    /// Returns the next record that has not expired, and counts the others in `tally`.
    async fn next_live(&mut self, tally: &mut Tally) -> Result<Option<Record>> {
        if self.held.is_some() {
            return Ok(self.held.take());
        }
        while let Some(record) = self.records.next().await? {
            let is_first = !record.is_continuation();
            match self.deadlines.apply(record) {
                Some(record) => return Ok(Some(record)),
                None => tally.expired += u64::from(is_first),
            }
        }
        Ok(None)
    }
}

/// Returns `true` if a load would write a key. Reads only up to the first one.
pub(super) async fn has_live_key(chain: &Chain, deadlines: Deadlines) -> Result<bool> {
    for section in chain.sections() {
        let mut batches = Batches::open(chain, section, deadlines).await?;
        if batches.next_live(&mut Tally::default()).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads all sections. Returns what a load would count, and the limits that it would need. With `measures`, it also
/// returns the disk space that the keys would take, and otherwise 0.
pub(super) async fn survey(
    chain: &Chain,
    deadlines: Deadlines,
    measures: bool,
    progress: &Progress,
) -> Result<(Tally, Limits, u64)> {
    progress.set_total(chain.estimate_bytes(chain.sections()));
    let survey_section = async |section| {
        let mut batches = Batches::open(chain, section, deadlines).await?;
        let mut tally = Tally::default();
        let mut needed = Limits::default();
        let mut space = 0;
        while let Some(batch) = batches.next().await? {
            progress.add(batch.tally.bytes, batch.tally.keys);
            tally = tally.plus(batch.tally);
            if measures {
                space += disk_bytes(&batch.records);
            }
            for record in &batch.records {
                let (id, key) = database::split(&record.key);
                let piece = record.collection.as_ref();
                let mut own = Limits::needed_by(id.number(), key, &record.value, piece);
                if !id.tenant().is_default() {
                    // The number of a tenant's databases is not an option.
                    own.databases = 0;
                }
                needed = needed.max(own);
            }
        }
        Result::Ok((tally, needed, space))
    };
    let surveys = stream::iter(chain.sections())
        .map(survey_section)
        .buffer_unordered(SECTIONS_AT_ONCE);
    let add = |all: (Tally, Limits, u64), one: (Tally, Limits, u64)| {
        ready(Ok((all.0.plus(one.0), all.1.max(one.1), all.2 + one.2)))
    };
    surveys.try_fold(Default::default(), add).await
}

/// Loads sections of a chain behind the fence with the given name.
pub(super) struct Loader<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) chain: &'a Chain,
    pub(super) name: String,
    pub(super) deadlines: Deadlines,
    pub(super) rate: &'a RateLimit,
    pub(super) progress: &'a Progress,
}

impl Loader<'_> {
    /// Loads `sections`, and returns their numbers.
    pub(super) async fn load(&self, sections: &[Section]) -> Result<Tally> {
        self.progress.set_total(self.chain.estimate_bytes(sections));
        let with_parts = sections
            .iter()
            .filter(|section| !section.parts.is_empty())
            .count();
        let in_flight = LOADS_IN_FLIGHT / with_parts.clamp(1, SECTIONS_AT_ONCE);
        let routes = Routes::fetch(self.cluster).await?;
        let loads = stream::iter(sections).map(|section| self.load_section(section, &routes, in_flight));
        sum(loads.buffer_unordered(SECTIONS_AT_ONCE)).await
    }

    async fn load_section(&self, section: &Section, routes: &Routes, in_flight: usize) -> Result<Tally> {
        let batches = Batches::open(self.chain, section, self.deadlines).await?;
        // The pieces of a collection must arrive in order, so each is loaded before the next batch is read.
        let batches = stream::try_unfold(batches, async |mut batches| {
            let Some(batch) = batches.next().await? else {
                return Ok(None);
            };
            let load = match batch.earlier {
                Some(_) => Either::Left(ready(Ok(self.load_batch(batch, routes).await?))),
                None => Either::Right(self.load_batch(batch, routes)),
            };
            Ok(Some((load, batches)))
        });
        sum(batches.try_buffer_unordered(in_flight)).await
    }

    async fn load_batch(&self, batch: Batch, routes: &Routes) -> Result<Tally> {
        self.rate.acquire(batch.tally.bytes).await;
        let request = |span| {
            pieces::request(
                span,
                Some(&self.name),
                &batch.records,
                batch.earlier.unwrap_or_default(),
            )
        };
        let (_, leader) = routes.locate(&batch.span.start);
        self.cluster
            .write_span(leader, batch.span.clone(), request)
            .await?;
        self.progress.add(batch.tally.bytes, batch.tally.keys);
        Ok(batch.tally)
    }
}

async fn sum(tallies: impl futures_util::Stream<Item = Result<Tally>>) -> Result<Tally> {
    tallies
        .try_fold(Tally::default(), |all, one| ready(Ok(all.plus(one))))
        .await
}
