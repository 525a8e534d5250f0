//! Translates the typed requests for keys into the commands and queries that ranges run for Redis clients too.
//!
//! Each key passes through `KeyTranslator::key`, with the name of the Redis command that has the same effect. That
//! function applies the limits, the rights and the databases of the Redis port, so one set of rules holds on both
//! ports. The commands themselves are built here, because no Redis command returns or compares a version.
//!
//! Only transactions need more than the base feature level. All other requests work while the range's leader and
//! replicas run any version.

use super::answers::RequestKind;
use super::rejection::bad_request;
use super::scan::Scan;
use super::session::Principal;
use super::transaction::Layout;
use crate::commands::permission::{self, Denial};
use crate::commands::table;
use crate::database::Database;
use crate::database::visibility::Visibility;
use crate::limits::PATTERN_STEPS_MAX;
use bytes::Bytes;
use flotilla_access::{KeyAccess, Rights};
use flotilla_client::internal::limits::{
    BATCH_OPERATIONS_MAX, TRANSACTION_READ_BYTES_MAX, TRANSACTION_STEPS_MAX, TTL_MS_MAX,
};
use flotilla_client::internal::protocol::{
    Action, Change, Envelope, Expect, Keyed, Mark, Operation, Rejection, Request, Response, Slice, Steps,
    UNSUPPORTED,
};
use flotilla_kv::database::{TENANT_DATABASES, TenantId};
use flotilla_kv::{self as kv, Command, Condition, KeyCommand, Lifetime, Query, Step, StringCommand};
use flotilla_router::service::{self, Kind, Target};
use std::borrow::Cow;
use std::cell::Cell;
use std::time::Duration;

const _: () = assert!(TRANSACTION_STEPS_MAX <= kv::limits::TRANSACTION_KEYS_MAX);

type Checked<T> = Result<T, Rejection>;

/// The node's limits on the keys of clients.
#[derive(Clone, Copy)]
pub(super) struct KeyLimits {
    pub(super) key_bytes_max: usize,
    pub(super) value_bytes_max: usize,
    /// The number of databases.
    pub(super) databases: u16,
}

impl KeyLimits {
    /// The limits under which only the rights of a request are checked.
    pub(super) const NONE: KeyLimits = KeyLimits {
        key_bytes_max: usize::MAX,
        value_bytes_max: usize::MAX,
        databases: u16::MAX,
    };

    /// Returns the database `number` of `tenant`, or an error if it has no such database.
    pub(super) fn database(self, tenant: TenantId, number: u32) -> Checked<Database> {
        let (count, limit) = if tenant.is_default() {
            (self.databases, "the option resp.databases")
        } else {
            (TENANT_DATABASES, "the number of a tenant's databases")
        };
        match u16::try_from(number) {
            Ok(database) if database < count => Ok(Database::new(tenant, database)),
            _ => Err(bad_request(format!(
                "there is no database {number}: the number must be below {limit}, which is {count}"
            ))),
        }
    }

    pub(super) fn check_key(self, key: &[u8]) -> Checked<()> {
        if key.len() > self.key_bytes_max {
            return Err(Rejection::KeyTooLarge(self.key_bytes_max as u64));
        }
        Ok(())
    }

    /// Checks a client's `key` in `database`, and returns its stored form.
    pub(super) fn stored_key(self, database: Database, key: &[u8]) -> Checked<Cow<'_, [u8]>> {
        self.check_key(key)?;
        database.key(key).map_err(|_| {
            bad_request(
                "the key starts with the prefix that is reserved for databases other than 0: select the \
                 database instead",
            )
        })
    }

    /// Checks the size of `value`, and returns it as an operand of a command.
    pub(super) fn value(self, value: Slice<'_>) -> Checked<kv::Slice<'_>> {
        if value.0.len() > self.value_bytes_max {
            return Err(Rejection::ValueTooLarge(self.value_bytes_max as u64));
        }
        Ok(kv::Slice(value.0))
    }
}

/// The way in which a valid request for keys is served.
pub(super) enum Translation {
    /// One request to the service has the answer.
    Request(service::Request, RequestKind),
    /// The request is a scan, which may need several reads.
    Scan(Scan),
    /// The request names no key, and has this encoded response.
    Empty(Bytes),
}

/// Checks and translates one request for keys.
pub(super) struct KeyTranslator<'a> {
    principal: &'a Principal,
    /// The rules of the client's user, or `None` for an admin.
    rights: Option<&'a Rights>,
    limits: KeyLimits,
    /// Whether all nodes can store a string in pieces.
    allows_pieces: bool,
    database: Database,
    /// The steps that remain for matching the request's keys against the user's patterns.
    steps: Cell<usize>,
    /// The encoded request, from which `envelope` borrows.
    payload: &'a Bytes,
    envelope: &'a Envelope<'a>,
}

impl<'a> KeyTranslator<'a> {
    /// Translates `envelope`, which borrows from `payload`. Rejects a request that exceeds a limit, has an
    /// invalid argument, or is not permitted to `principal`.
    pub(super) fn translate(
        principal: &'a Principal,
        limits: KeyLimits,
        allows_pieces: bool,
        payload: &'a Bytes,
        envelope: &'a Envelope<'a>,
    ) -> Checked<Translation> {
        let translator = KeyTranslator {
            principal,
            rights: principal.limited_user("use keys")?.map(|user| &user.rights),
            limits,
            allows_pieces,
            database: limits.database(principal.tenant(), envelope.database)?,
            steps: Cell::new(PATTERN_STEPS_MAX),
            payload,
            envelope,
        };
        match &envelope.action {
            Action::Request(request) if request.is_write() => translator.write(request),
            Action::Request(request) => translator.read(request),
            Action::Transaction(steps) => translator.transaction(steps),
            _ => Err(bad_request(UNSUPPORTED)),
        }
    }

    fn read(&self, request: &Request<'a>) -> Checked<Translation> {
        match *request {
            Request::Get { key } => {
                self.single("get", key, RequestKind::Get, |key| Query::Get { key }.encode())
            }
            Request::Ttl { key } => self.single("pttl", key, RequestKind::Ttl, |key| {
                Query::Expiry { key }.encode()
            }),
            Request::GetMany { ref keys } if keys.is_empty() => Ok(empty(&Response::Values(Vec::new()))),
            Request::GetMany { ref keys } => self.tagged("mget", keys, RequestKind::GetMany, |keys| {
                Query::GetMany { keys }.encode()
            }),
            Request::Scan {
                start,
                end,
                limit,
                values,
            } => self.scan(start, end, limit, values),
            _ => Err(bad_request(UNSUPPORTED)),
        }
    }

    fn write(&self, request: &Request<'a>) -> Checked<Translation> {
        match *request {
            Request::Put { key, value } => {
                let value = self.limits.value(value)?;
                self.single("set", key, RequestKind::Put, |key| {
                    StringCommand::Put { key, value }.encode()
                })
            }
            Request::PutWithTtl { key, value, ttl_ms } => {
                let value = self.limits.value(value)?;
                let lifetime = lifetime(Some(ttl_ms), 1)?;
                self.single("set", key, RequestKind::Put, |key| {
                    set(key, value, Condition::Always, lifetime)
                })
            }
            Request::Delete { key } => self.single("del", key, RequestKind::Delete, |key| delete(vec![key])),
            Request::DeleteMany { ref keys } if keys.is_empty() => Ok(empty(&Response::Integer(0))),
            Request::DeleteMany { ref keys } => self.tagged("del", keys, RequestKind::DeleteMany, delete),
            Request::Cas { key, expect, value } => self.compare_and_set(key, expect, value, None),
            Request::CasWithTtl {
                key,
                expect,
                value,
                ttl_ms,
            } => self.compare_and_set(key, expect, Some(value), Some(ttl_ms)),
            Request::Batch { ref operations } => self.batch(operations),
            Request::Expire { key, ttl_ms } => {
                let lifetime = lifetime(ttl_ms, 0)?;
                let condition = kv::ExpireCondition::default();
                let command = if ttl_ms.is_some() { "pexpire" } else { "persist" };
                self.single(command, key, RequestKind::Expire, |key| {
                    KeyCommand::set_lifetime(key, lifetime, condition, self.allows_pieces).encode()
                })
            }
            Request::Increment { key, by, ttl_ms } => {
                let lifetime = lifetime(ttl_ms, 1)?;
                self.single("incrby", key, RequestKind::Increment, |key| {
                    increment(key, by, lifetime)
                })
            }
            _ => Err(bad_request(UNSUPPORTED)),
        }
    }

    /// Checks that the client may use `key` in the Redis command `command`, and returns its stored form.
    fn key(&self, command: &str, key: Slice<'a>) -> Checked<Cow<'a, [u8]>> {
        // The length comes first, because it bounds the time that matching the user's patterns takes.
        let stored = self.limits.stored_key(self.database, key.0)?;
        self.permit(command, Some(key), None)?;
        Ok(stored)
    }

    /// Checks that the user may run the Redis command `command`, and may use `key` in it. The key needs `access`,
    /// or else the access that the command's row gives.
    fn permit(&self, command: &str, key: Option<Slice<'_>>, access: Option<KeyAccess>) -> Checked<()> {
        let Some(rights) = self.rights else {
            return Ok(());
        };
        let (handler, id) = table::lookup(command.as_bytes()).expect("the table has the command");
        let mut steps = self.steps.get();
        let denial = if rights.allows_command(id) {
            key.filter(|_| !rights.allows_all_keys(KeyAccess::ReadWrite))
                .and_then(|key| {
                    let access = access.unwrap_or(handler.spec.access[0]);
                    permission::key_denial(rights, key.0, access, &mut steps)
                })
        } else {
            Some(Denial::Command)
        };
        self.steps.set(steps);
        denial.map_or(Ok(()), |denial| {
            let missing = denial.missing_right_without_names(id);
            let why = format!("has no permissions to {}", String::from_utf8_lossy(&missing));
            Err(self.principal.deny(command, &why))
        })
    }

    /// Returns the request with the encoded command or query `body`, which is routed by the stored key `first`.
    fn request(
        &self,
        first: Cow<'a, [u8]>,
        spans_ranges: bool,
        body: Bytes,
        asked: RequestKind,
    ) -> Translation {
        let key = match first {
            Cow::Borrowed(key) => self.payload.slice_ref(key),
            Cow::Owned(key) => key.into(),
        };
        // A transaction is a command even if it only reads.
        let is_command = self.envelope.action.is_write() || matches!(asked, RequestKind::Transaction(_));
        let kind = if is_command { Kind::Write } else { Kind::Read };
        let target = if spans_ranges {
            Target::Keys(key)
        } else {
            Target::Key(key)
        };
        let payload = match self.envelope.mark {
            Some(Mark {
                client,
                number,
                expires,
            }) => {
                let mark = kv::Mark {
                    client,
                    number,
                    expires,
                };
                let command = kv::Slice(&body);
                Command::Once { mark, command }.encode()
            }
            None => body,
        };
        let timeout = Duration::from_millis(self.envelope.timeout_ms.into());
        Translation::Request(service::Request::new(target, kind, payload, timeout), asked)
    }

    /// Translates a request for one key. `encode` returns the command or query for the stored key.
    fn single(
        &self,
        command: &str,
        key: Slice<'a>,
        asked: RequestKind,
        encode: impl FnOnce(kv::Slice<'_>) -> Bytes,
    ) -> Checked<Translation> {
        let key = self.key(command, key)?;
        let body = encode(kv::Slice(&key));
        Ok(self.request(key, false, body, asked))
    }

    /// Translates a request for at least one key, all of which must share a tag.
    fn tagged(
        &self,
        command: &str,
        keys: &[Slice<'a>],
        asked: RequestKind,
        encode: impl FnOnce(Vec<kv::Slice<'_>>) -> Bytes,
    ) -> Checked<Translation> {
        let (mut stored, share_a_tag) = self.keys(keys.iter().map(|key| (command, *key)))?;
        if !share_a_tag {
            return Err(Rejection::CrossRange);
        }
        let body = encode(stored.iter().map(|key| kv::Slice(key)).collect());
        Ok(self.request(stored.swap_remove(0), false, body, asked))
    }

    /// Checks the keys of one request, each for its command. Returns their stored forms, and `true` if they share
    /// a tag, so that they are in one range wherever ranges are split.
    fn keys<'c>(
        &self,
        keys: impl ExactSizeIterator<Item = (&'c str, Slice<'a>)>,
    ) -> Checked<(Vec<Cow<'a, [u8]>>, bool)> {
        if keys.len() > BATCH_OPERATIONS_MAX {
            return Err(bad_request(format!(
                "more than {BATCH_OPERATIONS_MAX} keys in one request"
            )));
        }
        let stored = keys.map(|(command, key)| self.key(command, key));
        let stored: Vec<_> = stored.collect::<Checked<_>>()?;
        let share_a_tag = stored.iter().all(|key| kv::tag::together(&stored[0], key));
        Ok((stored, share_a_tag))
    }

    fn batch(&self, operations: &[Operation<'a>]) -> Checked<Translation> {
        if operations.is_empty() {
            return Ok(empty(&Response::Done));
        }
        let (mut stored, share_a_tag) = self.keys(operations.iter().map(|operation| match *operation {
            Operation::Put(key, _) => ("set", key),
            Operation::Delete(key) => ("del", key),
        }))?;
        let operations = operations
            .iter()
            .zip(&stored)
            .map(|(operation, key)| match *operation {
                Operation::Put(_, value) => Ok(kv::Operation::Put(kv::Slice(key), self.limits.value(value)?)),
                Operation::Delete(_) => Ok(kv::Operation::Delete(kv::Slice(key))),
            });
        let operations = operations.collect::<Checked<_>>()?;
        let body = StringCommand::Batch { operations }.encode();
        Ok(self.request(stored.swap_remove(0), !share_a_tag, body, RequestKind::Batch))
    }

    fn compare_and_set(
        &self,
        key: Slice<'a>,
        expect: Expect<'_>,
        value: Option<Slice<'_>>,
        ttl_ms: Option<u64>,
    ) -> Checked<Translation> {
        let command = if value.is_some() { "set" } else { "del" };
        let expect = expectation(expect);
        let value = value.map(|value| self.limits.value(value)).transpose()?;
        let lifetime = lifetime(ttl_ms, 1)?;
        let translation = self.single(command, key, RequestKind::Cas, |key| {
            StringCommand::CompareAndSet {
                key,
                expect,
                value,
                lifetime,
            }
            .encode()
        })?;
        // The response reveals whether the key meets the condition.
        self.permit(command, Some(key), Some(KeyAccess::ReadWrite))?;
        Ok(translation)
    }

    fn scan(
        &self,
        start: Slice<'_>,
        end: Option<Slice<'_>>,
        limit: u32,
        values: bool,
    ) -> Checked<Translation> {
        self.permit("scan", None, None)?;
        if values {
            self.permit("get", None, None)?;
        }
        self.limits.check_key(start.0)?;
        self.limits.check_key(end.unwrap_or_default().0)?;
        if limit == 0 {
            return Err(bad_request("the limit of a scan must be at least 1"));
        }
        let position = |bound: Slice<'_>| Bytes::from(self.database.position(bound.0).into_owned());
        Ok(Translation::Scan(Scan {
            visibility: Visibility::new(self.database, self.principal.key_user()?),
            start: position(start),
            end: end.map(position).or_else(|| self.database.end()),
            limit,
            values,
            key_bytes_max: self.limits.key_bytes_max,
        }))
    }

    /// Translates a transaction into a command that runs the reads, then the conditions, and then the writes.
    fn transaction(&self, steps: &Steps<'a>) -> Checked<Translation> {
        let count = steps.count();
        if !(1..=TRANSACTION_STEPS_MAX).contains(&count) {
            return Err(bad_request(format!(
                "a transaction must have between 1 and {TRANSACTION_STEPS_MAX} steps, but has {count}"
            )));
        }
        let mut queries = Vec::new();
        for key in &steps.reads {
            let key = kv::Slice(&self.key("get", *key)?);
            queries.push(Query::Get { key }.encode());
        }
        for condition in &steps.conditions {
            let key = kv::Slice(&self.key("get", condition.key)?);
            let expect = expectation(condition.step);
            queries.push(Query::Check { key, expect }.encode());
        }
        let writes = steps.writes.iter().map(|write| self.change(write));
        let writes: Vec<Bytes> = writes.collect::<Checked<_>>()?;
        let encoded = queries.iter().map(|query| Step::Read(kv::Slice(query)));
        let encoded = encoded.chain(writes.iter().map(|write| Step::Write(kv::Slice(write))));
        let command = Command::Atomic {
            steps: encoded.collect(),
            bytes_max: TRANSACTION_READ_BYTES_MAX as u64,
        };
        // A `Once` keeps its answer under the key of the first step, so that key's range must commit.
        let first = steps.reads.first().copied();
        let first = first.or(steps.conditions.first().map(|condition| condition.key));
        let first = first.unwrap_or_else(|| steps.writes[0].key);
        let asked = RequestKind::Transaction(Layout::of(steps));
        Ok(self.request(self.database.position(first.0), true, command.encode(), asked))
    }

    /// Returns the encoded command for one write of a transaction.
    fn change(&self, write: &Keyed<'a, Change<'a>>) -> Checked<Bytes> {
        Ok(match write.step {
            Change::Put { value, ttl_ms } => {
                let key = kv::Slice(&self.key("set", write.key)?);
                set(
                    key,
                    self.limits.value(value)?,
                    Condition::Always,
                    lifetime(ttl_ms, 1)?,
                )
            }
            Change::Delete => delete(vec![kv::Slice(&self.key("del", write.key)?)]),
            Change::Increment(delta) => increment(
                kv::Slice(&self.key("incrby", write.key)?),
                delta,
                Lifetime::Forever,
            ),
            _ => return Err(bad_request(UNSUPPORTED)),
        })
    }
}

fn empty(response: &Response<'_>) -> Translation {
    Translation::Empty(response.encode())
}

/// Converts a time to live, which must be at least `least` milliseconds.
fn lifetime(ttl_ms: Option<u64>, least: u64) -> Checked<Lifetime> {
    match ttl_ms {
        None => Ok(Lifetime::Forever),
        Some(ttl_ms) if (least..=TTL_MS_MAX).contains(&ttl_ms) => Ok(Lifetime::After(ttl_ms.cast_signed())),
        Some(ttl_ms) => Err(bad_request(format!(
            "the time to live must be between {least} ms and 1,000 years, but is {ttl_ms} ms"
        ))),
    }
}

fn expectation(expect: Expect<'_>) -> kv::Expect<'_> {
    match expect {
        Expect::Absent => kv::Expect::Absent,
        Expect::Present => kv::Expect::Present,
        Expect::Version(version) => kv::Expect::Version(version),
        Expect::Value(value) => kv::Expect::Value(kv::Slice(value.0)),
    }
}

fn set(key: kv::Slice<'_>, value: kv::Slice<'_>, condition: Condition, lifetime: Lifetime) -> Bytes {
    StringCommand::Set {
        key,
        value,
        condition,
        lifetime,
        get: false,
    }
    .encode()
}

fn delete(keys: Vec<kv::Slice<'_>>) -> Bytes {
    KeyCommand::Delete { keys }.encode()
}

/// Returns the encoded command that adds `delta` to a counter. For a counter that expires, this is a transaction
/// that first creates the counter if it is missing. The addition can fail only if the key already existed, so a
/// failed request changes nothing.
fn increment(key: kv::Slice<'_>, delta: i64, lifetime: Lifetime) -> Bytes {
    let add = StringCommand::Add { key, delta }.encode();
    if lifetime == Lifetime::Forever {
        return add;
    }
    let create = set(key, kv::Slice(b"0"), Condition::Absent, lifetime);
    let steps = vec![Step::Write(kv::Slice(&create)), Step::Write(kv::Slice(&add))];
    let watched = Vec::new();
    Command::Transaction { watched, steps }.encode()
}
