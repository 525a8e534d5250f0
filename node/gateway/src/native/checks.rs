//! Validates admin requests and requests for spans, so that an invalid one reaches no range.

use super::keys::KeyLimits;
use super::rejection::bad_request;
use crate::database::user_key;
use flotilla_client::internal::protocol::spans::{KeySpan, Record, SpanRequest};
use flotilla_client::internal::protocol::{Action, Rejection, Request, Slice, UNSUPPORTED};
use flotilla_kv as kv;
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_kv::spans::protocol as range;
use flotilla_meta as meta;
use flotilla_meta::limits::CHANGED_LABELS_MAX;
use flotilla_router::service::Service;

/// The maximum number of fences that a cut leaves out.
const CUT_FENCES_MAX: usize = 256;
/// The maximum length of the name of a feed or a restore.
const NAME_BYTES_MAX: usize = 256;
/// The maximum size of a fence's purpose.
const PURPOSE_BYTES_MAX: usize = 1024;
/// The maximum length of a span's bound or a feed's prefix, which ranges store in one row.
const BOUND_BYTES_MAX: usize = 128 << 10;

/// The maximum size of an admin request, in bytes. The largest valid one changes the table of users.
const ADMIN_BYTES_MAX: usize = 2 << 20;

/// Rejects an admin request that would take long to decode. The check of its rights decodes it, so this check comes first.
pub(super) fn admin_size(action: &Action<'_>) -> CheckResult {
    match action {
        Action::Request(
            Request::Inquire { question: bytes }
            | Request::Join { newcomer: bytes }
            | Request::Meta { query: bytes }
            | Request::MetaOrder { command: bytes },
        ) if bytes.0.len() > ADMIN_BYTES_MAX => Err(bad_request(format!(
            "admin request too large: {} bytes, but the limit is {ADMIN_BYTES_MAX}",
            bytes.0.len()
        ))),
        _ => Ok(()),
    }
}

type CheckResult = Result<(), Rejection>;

/// Rejects a request that exceeds a limit, has an invalid argument, or needs a feature that some node lacks.
pub(super) fn validate(action: &Action<'_>, limits: KeyLimits, service: &dyn Service) -> CheckResult {
    let checks = Checks { service, limits };
    match action {
        Action::Request(Request::MetaOrder { command }) => checks.admin_request(command.0),
        // The keys of a split are stored keys, which include the prefix of their database.
        Action::Request(Request::RangeSplit(split)) => split
            .keys
            .iter()
            .try_for_each(|key| limits.check_key(user_key(key))),
        Action::Span(request) => checks.span(request),
        _ => Ok(()),
    }
}

/// The limits and the cluster state against which requests are validated.
struct Checks<'a> {
    service: &'a dyn Service,
    limits: KeyLimits,
}

impl Checks<'_> {
    /// Checks the sizes in a request for a span. The range checks the rest.
    fn span(&self, request: &SpanRequest) -> CheckResult {
        match request {
            SpanRequest::AddFeed(span, feed) => {
                named_span(span, &feed.name)?;
                if feed.prefix.len() > BOUND_BYTES_MAX || feed.keep_ms == 0 || feed.bytes_max == 0 {
                    return Err(bad_request(
                        "a feed needs a prefix that a key can have, and a time and a size above 0",
                    ));
                }
            }
            SpanRequest::RemoveFeed(span, restore)
            | SpanRequest::Fence { span, restore, .. }
            | SpanRequest::Abort(span, restore)
            | SpanRequest::Unfence(span, restore) => named_span(span, restore)?,
            SpanRequest::Load {
                span,
                restore,
                records,
            } => {
                named_span(span, restore)?;
                if records.iter().any(|record| record.collection.is_some()) {
                    return Err(bad_request("a collection must be loaded with `LoadCollections`"));
                }
                self.records(records)?;
            }
            SpanRequest::LoadCollections {
                span,
                restore,
                records,
                ..
            } => {
                named_span(span, restore.as_deref().unwrap_or("import"))?;
                self.records(records)?;
            }
            SpanRequest::ChangesUntilFlush(_) if !self.service.allows(ATOMIC_LEVEL) => {
                return Err(bad_request(UNSUPPORTED));
            }
            SpanRequest::FenceFor {
                span, name, purpose, ..
            } => {
                named_span(span, name)?;
                fence_purpose(purpose)?;
            }
            SpanRequest::WriteRows(entry) => self.written_rows(entry)?,
            SpanRequest::ReadRows(query) if query.len() > ADMIN_BYTES_MAX => {
                return Err(bad_request(format!(
                    "a read of rows may have at most {ADMIN_BYTES_MAX} bytes"
                )));
            }
            SpanRequest::Cut { span, .. } => named_span(span, "cut")?,
            SpanRequest::CutAround { span, fences, .. } => {
                named_span(span, "cut")?;
                if fences.len() > CUT_FENCES_MAX {
                    let why = format!(
                        "a cut can leave out at most {CUT_FENCES_MAX} fences: end some restores or imports"
                    );
                    return Err(bad_request(why));
                }
                fences
                    .iter()
                    .try_for_each(|(span, name)| named_span(span, name))?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks the keys and the strings that a restore or an import writes.
    fn records(&self, records: &[Record]) -> CheckResult {
        for record in records {
            let value = record.collection.is_none().then_some(Slice(&record.value));
            self.stored_pair(&record.key, value)?;
            if record.collection.is_some() {
                self.head(&record.value)?;
            }
        }
        Ok(())
    }

    /// Checks the keys under which a `WriteRows` stores members. Each member row repeats its key, so a key without a
    /// limit would let one entry fill the memory of all replicas.
    fn written_rows(&self, entry: &[u8]) -> CheckResult {
        match range::Write::decode(entry).map(|write| write.action) {
            Some(range::Action::Stage(piece)) => self.stored_pair(piece.key.0, None),
            Some(range::Action::Adopt(adoption)) => self
                .stored_pair(adoption.key.0, None)
                .and(self.head(adoption.head.0)),
            Some(
                range::Action::Put(changes)
                | range::Action::Mirror {
                    changes: Some(changes),
                    ..
                },
            ) => changes.iter().try_for_each(|change| match &change.content {
                kv::Content::Collection(new) | kv::Content::StagedValues { collection: new, .. } => {
                    self.stored_pair(change.key.0, None).and(self.head(new.head.0))
                }
                kv::Content::Staged { head, .. } => self.head(head.0),
                // A tenant's own user may send rows, and its command line cannot ask for the limits.
                kv::Content::String(value) if !kv::database::TenantId::of(change.key.0).is_default() => {
                    self.stored_pair(change.key.0, Some(Slice(value.0)))
                }
                kv::Content::Deleted | kv::Content::String(_) => Ok(()),
            }),
            _ => Ok(()),
        }
    }

    /// Checks that all nodes can store the collection with this `head`.
    fn head(&self, head: &[u8]) -> CheckResult {
        if !self.service.allows(ATOMIC_LEVEL) && kv::head::needs_atomic_level(head) {
            return Err(bad_request(
                "a value in pieces or an array cannot be stored until all nodes are upgraded: finish the upgrade, and try again",
            ));
        }
        Ok(())
    }

    /// Checks a key that includes the prefix of its database, and its value if it has one.
    fn stored_pair(&self, stored_key: &[u8], value: Option<Slice<'_>>) -> CheckResult {
        // The libraries of functions are the only key of their database, and are a collection.
        let (id, key) = kv::database::split(stored_key);
        if value.is_none() && stored_key == kv::functions::stored_key(id.tenant()) {
            let why = "libraries of functions cannot be loaded until all nodes are upgraded";
            return self
                .service
                .allows(ATOMIC_LEVEL)
                .then_some(())
                .ok_or_else(|| bad_request(why));
        }
        self.limits
            .stored_key(self.limits.database(id.tenant(), id.number().into())?, key)?;
        value.map_or(Ok(()), |value| self.limits.value(value).map(drop))
    }

    /// Checks that a client may send `command` to the meta group. The command must be an admin request.
    /// Commands with which nodes report their own state are rejected.
    fn admin_request(&self, command: &[u8]) -> CheckResult {
        match meta::Command::decode(command) {
            Err(_) => Err(bad_request(
                "the node cannot decode this admin request: check that the client and the node run the same \
                 version",
            )),
            Ok(command) if !command.is_admin_request() => {
                Err(bad_request("only nodes can send this command to the meta group"))
            }
            Ok(command) if command.needs_condition() => Err(bad_request(
                "this admin request has no condition, so nothing was changed: use the command line of the \
                 node's release",
            )),
            Ok(meta::Command::Conditional { request, .. }) => match meta::Command::decode(&request) {
                Ok(meta::Command::Label { labels, .. }) if labels.len() > CHANGED_LABELS_MAX => {
                    Err(bad_request(format!(
                        "too many labels in one request: {}, but the limit is {CHANGED_LABELS_MAX}",
                        labels.len()
                    )))
                }
                _ => Ok(()),
            },
            Ok(_) => Ok(()),
        }
    }
}

fn fence_purpose(purpose: &[u8]) -> CheckResult {
    if purpose.len() > PURPOSE_BYTES_MAX {
        return Err(bad_request(format!(
            "the purpose of a fence has {} bytes, but the limit is {PURPOSE_BYTES_MAX}",
            purpose.len()
        )));
    }
    Ok(())
}

/// Checks a span that a range may store, and the name under which it does.
fn named_span(span: &KeySpan, name: &str) -> CheckResult {
    let longest = span
        .end
        .iter()
        .fold(span.start.len(), |longest, end| longest.max(end.len()));
    if span.is_empty() || longest > BOUND_BYTES_MAX {
        return Err(bad_request(format!(
            "a span must end after its start, and its bounds may have at most {BOUND_BYTES_MAX} bytes"
        )));
    }
    if (1..=NAME_BYTES_MAX).contains(&name.len()) {
        Ok(())
    } else {
        Err(bad_request(format!(
            "a name must have between 1 and {NAME_BYTES_MAX} bytes, but has {}",
            name.len()
        )))
    }
}
