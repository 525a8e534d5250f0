//! Implements the keyspace section of INFO, which has a line for each database that holds keys.
//!
//! The gateway first finds the databases in a range, by skipping from one key to the start of the next
//! database. For each of them, it then counts all keys, and the keys that have an expiry time. If a range
//! does not answer, INFO omits the section, or fails if it has no other.
//!
//! Keys behind the fence of a restore or an import can be counted, but not listed. So the gateway counts each
//! database in such a span, for as long as further keys follow.

use super::counts::{Method, Tally, continuation, number_at};
use super::part::{count_part, keys_part, weigh_part};
use crate::database::{Database, piece_of};
use crate::limits::EXPIRING_STEPS_MAX;
use crate::protocol::reply::Reply;
use bytes::Bytes;
use flotilla_kv::answer::Page;
use flotilla_kv::database::{self, FlushScope, TenantId};
use flotilla_kv::{Answer, Expiring, Failure, Slice};
use flotilla_range::view::RangeRoute;
use flotilla_router::service::{Kind, Request, Service, Target};
use std::collections::BTreeMap;
use std::fmt::Write;

/// The number of keys that one request examines in order to find a key that has not expired.
const SOUGHT_KEYS: u32 = 16;

/// The state of an INFO command that includes the keyspace section.
pub(crate) struct Info {
    text: String,
    /// The progress in each range, indexed by the number of its request.
    surveys: Vec<Survey>,
    lines: BTreeMap<Database, Line>,
}

/// The numbers of one database.
#[derive(Default)]
struct Line {
    keys: u64,
    expiring: u64,
    /// The sum of the remaining times to live of the expiring keys, in milliseconds.
    left: u64,
}

/// The progress in one range.
struct Survey {
    tenant: TenantId,
    range: RangeRoute,
    /// The databases that have been found in the range, and are not counted yet.
    databases: Vec<Database>,
    method: Method,
    step: Step,
}

enum Step {
    /// Looks for the next database in this rest of the range.
    Find(RangeRoute),
    /// Checks whether any key follows this position, which is fenced.
    PassFence(Bytes),
    /// Counts the keys of a database.
    Count(Database, Tally),
    /// Counts the expiring keys of a database. The number is that of the requests so far.
    Expiring(Database, u32),
}

impl Info {
    /// Returns the state of a new INFO command of `tenant` whose other sections are `text`, and its first requests.
    pub(crate) fn new(tenant: TenantId, text: String, service: &dyn Service) -> (Info, Vec<Request>) {
        let method = Method::new(service, false);
        let spans = tenant.spans();
        let is_own = |range: &RangeRoute| {
            spans
                .iter()
                .any(|(start, end)| piece_of(range, start, end.as_ref()).is_some())
        };
        let ranges = service.ranges().into_iter().filter(is_own);
        let (surveys, parts) = ranges.map(|range| Survey::new(tenant, range, method)).unzip();
        let info = Info {
            text,
            surveys,
            lines: BTreeMap::new(),
        };
        (info, parts)
    }

    pub(crate) fn take(&mut self, part: usize, answer: Answer) -> Option<Request> {
        let survey = &mut self.surveys[part];
        let next = match (&mut survey.step, answer) {
            (Step::Find(_), Answer::Page(page)) => survey.find(page),
            (Step::PassFence(start), Answer::Values(weight)) => {
                let has_keys = number_at(&weight, 0) > 0 || continuation(&weight).is_some();
                let database = first_database_from(start);
                has_keys.then(|| survey.add(database)).flatten()
            }
            (Step::Count(database, tally), answer) => match (*database, tally.take(answer)) {
                (_, Some(next)) => Some(next),
                (_, None) if tally.keys == 0 => None,
                (database, None) => {
                    self.lines.entry(database).or_default().keys += tally.keys;
                    Some(survey.count_expiring(database, 1, b""))
                }
            },
            (&mut Step::Expiring(database, steps), Answer::Values(values)) => {
                let line = self.lines.entry(database).or_default();
                line.expiring += number_at(&values, 0);
                line.left = line.left.saturating_add(number_at(&values, 1));
                let next = continuation(&values).filter(|_| steps < EXPIRING_STEPS_MAX);
                next.map(|next| survey.count_expiring(database, steps + 1, &next))
            }
            _ => None,
        };
        next.or_else(|| survey.count_next())
    }

    /// Returns a fallback request after the request with index `part` failed with `failure`, or `None` if
    /// there is no fallback.
    pub(crate) fn fallback(&mut self, part: usize, failure: Failure) -> Option<Request> {
        let step = &mut self.surveys[part].step;
        match step {
            Step::Count(_, tally) => tally.fallback(failure),
            Step::Find(rest) if failure == Failure::Loading => {
                let part = weigh_part(rest, 1);
                *step = Step::PassFence(rest.start.clone());
                Some(part)
            }
            Step::Find(_) | Step::PassFence(_) | Step::Expiring(..) => None,
        }
    }

    /// Writes the reply. `is_incomplete` says whether some range has failed to answer.
    pub(crate) fn write(self, reply: &mut Reply<'_>, is_incomplete: bool) {
        match &self.text[..] {
            // An empty reply would say that there are no keys.
            "" if is_incomplete => reply.error(
                "ERR cannot count the keys, because a range does not answer or INFO is part of a transaction",
            ),
            text if is_incomplete => reply.verbatim(text),
            "" => reply.verbatim(&self.section()),
            text => reply.verbatim(&format!("{text}\r\n{}", self.section())),
        }
    }

    /// Returns the keyspace section.
    pub(crate) fn section(&self) -> String {
        let mut text = "# Keyspace\r\n".to_owned();
        for (database, line) in &self.lines {
            let number = database.number();
            let Line { keys, expiring, left } = *line;
            let average = left.checked_div(expiring).unwrap_or(0);
            let _ = write!(
                text,
                "db{number}:keys={keys},expires={expiring},avg_ttl={average}\r\n"
            );
        }
        text
    }
}

/// Returns the first numbered database that can have a key from `start` onwards, which lies in their span.
fn first_database_from(start: &[u8]) -> Database {
    // The border of a range may end within the number of a database.
    Database(database::split(&[start, &[0, 0]].concat()).0.max(1.into()))
}

impl Survey {
    /// Returns the state of a new survey of `range`, and its first request.
    fn new(tenant: TenantId, range: RangeRoute, method: Method) -> (Survey, Request) {
        let mut survey = Survey {
            step: Step::Find(range.clone()),
            tenant,
            databases: vec![Database::new(tenant, 0)],
            range,
            method,
        };
        let part = survey
            .find_from(&Database::new(tenant, 1).start())
            .or_else(|| survey.count_next());
        // A range may lie in a reserved span that no database uses. Its count is then ignored.
        let part = part.unwrap_or_else(|| count_part(&survey.range));
        (survey, part)
    }

    /// Records the database of the first key in `page`. Returns the request that looks for the next
    /// database, or `None` if the range has no other.
    fn find(&mut self, page: Page) -> Option<Request> {
        let found = page.rows.first().map(|(key, _)| Database(database::split(key).0));
        let Some(database) = found.filter(|database| *database != Database::ZERO) else {
            return self.find_from(&page.next?);
        };
        self.add(database)
    }

    /// Records a numbered `database` that may have keys. Returns the request that looks for the next one, or
    /// `None` if the range has no other.
    fn add(&mut self, database: Database) -> Option<Request> {
        if database.number() == database::HIDDEN || database.0.tenant() != self.tenant {
            return None;
        }
        self.databases.push(database);
        self.find_from(&database.end()?)
    }

    /// Returns the request for the range's first key of a numbered database from `start` onwards, or `None`
    /// if there can be none.
    fn find_from(&mut self, start: &Bytes) -> Option<Request> {
        let scope = FlushScope {
            tenant: self.tenant,
            number: None,
        };
        let (_, end) = scope.spans().swap_remove(0);
        let rest = piece_of(&self.range, start, end.as_ref())?;
        let part = keys_part(&rest, &rest.start, None, SOUGHT_KEYS);
        self.step = Step::Find(rest);
        Some(part)
    }

    /// Returns the first request that counts the next database, or `None` if all are counted.
    fn count_next(&mut self) -> Option<Request> {
        loop {
            let database = self.databases.pop()?;
            if let Some((tally, part)) = Tally::new(&self.range, database, self.method) {
                self.step = Step::Count(database, tally);
                return Some(part);
            }
        }
    }

    /// Returns request number `steps` for the expiring keys of `database`, which continues at `from`.
    fn count_expiring(&mut self, database: Database, steps: u32, from: &[u8]) -> Request {
        self.step = Step::Expiring(database, steps);
        let expiring = Expiring {
            key: Slice(&self.range.start),
            from: Slice(from),
            database: Some(database.0),
        };
        let target = Target::Key(self.range.start.clone());
        Request::in_group(self.range.group, target, Kind::Read, expiring.encode())
    }
}
