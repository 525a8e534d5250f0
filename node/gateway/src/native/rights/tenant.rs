//! Decides which requests for spans a tenant's own user may send, so that it can export, import and restore its tenant.
//!
//! Such requests bypass the checks of single keys and commands. So the user's rules must permit the equivalent commands
//! on all keys of all databases, and every key and span in the request must lie within the tenant.

use flotilla_access::{CommandId, KeyAccess, User};
use flotilla_client::internal::protocol::spans::{KeySpan, Record, SpanRequest};
use flotilla_kv::database::TenantId;
use flotilla_kv::spans::protocol::{Action, Read, Write};

/// The commands that a user needs for an export, and the further ones for an import or a restore.
const READING_COMMANDS: [&str; 2] = ["get", "dump"];
const WRITING_COMMANDS: [&str; 3] = ["restore", "flushall", "function|restore"];
/// The highest version to which a tenant may raise its ranges. A whole restore must be able to exceed all versions.
const VERSION_MAX: u64 = 1 << 60;

/// Returns `true` if `user` belongs to a tenant, and may send `request` without a role.
///
/// The ID of a cut does not show its keys, so the server checks those before it keeps or releases one.
pub(super) fn permits(user: &User, request: &SpanRequest) -> bool {
    let rights = &user.rights;
    let allows = |access, commands: &[&str]| {
        let allows_command = |name: &&str| CommandId::find(name).is_some_and(|id| rights.allows_command(id));
        rights.allows_all_databases() && rights.allows_all_keys(access) && commands.iter().all(allows_command)
    };
    !user.tenant.is_default()
        && allows(KeyAccess::Read, &READING_COMMANDS)
        && (!request.is_write() || allows(KeyAccess::Write, &WRITING_COMMANDS))
        && Territory::of(user.tenant).has_request(request)
}

/// Returns `true` if `request` stores keys, so that the limit on a tenant's size applies to it.
pub(in crate::native) fn adds_data(request: &SpanRequest) -> bool {
    match request {
        SpanRequest::Load { records, .. } | SpanRequest::LoadCollections { records, .. } => {
            !records.is_empty()
        }
        SpanRequest::WriteRows(entry) => Write::decode(entry).is_some_and(|write| match &write.action {
            Action::Put(changes) => !changes.is_empty(),
            _ => write.grows(),
        }),
        _ => false,
    }
}

/// The stored keys of one tenant other than the default one.
struct Territory(KeySpan);

impl Territory {
    fn of(tenant: TenantId) -> Territory {
        let (start, end) = tenant.spans().remove(0);
        Territory(KeySpan { start, end })
    }

    fn has_bounds(&self, start: &[u8], end: Option<&[u8]>) -> bool {
        self.0.contains(start) && end.is_some() && end <= self.0.end.as_deref()
    }

    fn has_span(&self, span: &KeySpan) -> bool {
        self.has_bounds(&span.start, span.end.as_deref())
    }

    fn has_records(&self, records: &[Record]) -> bool {
        records.iter().all(|record| self.0.contains(&record.key))
    }

    fn has_request(&self, request: &SpanRequest) -> bool {
        match request {
            SpanRequest::Describe(span)
            | SpanRequest::ListFences(span)
            | SpanRequest::Cut { span, .. }
            | SpanRequest::ReadCut { span, .. }
            | SpanRequest::Abort(span, _)
            | SpanRequest::Unfence(span, _) => self.has_span(span),
            SpanRequest::CutAround { span, fences, .. } => {
                self.has_span(span) && fences.iter().all(|(fenced, _)| self.has_span(fenced))
            }
            SpanRequest::KeepCut(_) | SpanRequest::ReleaseCut(_) => true,
            SpanRequest::FenceFor {
                span,
                name,
                version_min,
                ..
            } => self.has_span(span) && *version_min <= VERSION_MAX && !name.contains(char::is_control),
            SpanRequest::Load { span, records, .. } | SpanRequest::LoadCollections { span, records, .. } => {
                self.has_span(span) && self.has_records(records)
            }
            SpanRequest::WriteRows(entry) => Write::decode(entry).is_some_and(|write| self.has_write(&write)),
            SpanRequest::ReadRows(query) => match Read::decode(query) {
                Some(Read::Rows(wanted)) => wanted.iter().all(|rows| self.0.contains(&rows.key)),
                Some(Read::Keys(span)) => self.has_bounds(&span.start, span.end.as_deref()),
                _ => false,
            },
            _ => false,
        }
    }

    fn has_write(&self, write: &Write<'_>) -> bool {
        let has_keys = match &write.action {
            Action::Put(changes)
            | Action::Mirror {
                changes: Some(changes),
                ..
            } => changes.iter().all(|change| self.0.contains(change.key.0)),
            Action::Mirror { changes: None, .. } => true,
            Action::Stage(piece) => self.0.contains(piece.key.0),
            Action::Adopt(adoption) => self.0.contains(adoption.key.0),
            _ => false,
        };
        has_keys && self.has_bounds(&write.span.start, write.span.end.as_deref())
    }
}
