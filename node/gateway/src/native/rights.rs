//! Assigns a right to every native request, and checks it.
//!
//! A request about the cluster needs a role. A request for keys needs the right to its database here, and
//! `keys.rs` or the Redis gateway checks each of its keys. The `match` on `Request` has no default arm, and an
//! unknown `Action` or `SpanRequest` needs an admin, so a new request is never open by accident.

pub(super) mod tenant;

use super::session::Principal;
use super::spans::fence_name_without_key;
use flotilla_access::{CommandId, EventKind, Right, Rights, User};
use flotilla_client::internal::protocol::spans::{KeySpan, SpanRequest};
use flotilla_client::internal::protocol::{Action, Envelope, Rejection, Request};
use flotilla_kv::database;
use flotilla_meta::{self as meta, Command};

/// The permission that a request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Need<'r> {
    /// A right of the client's role, and the action that an error names.
    Right(Right, &'static str),
    /// Rules that permit the request's keys.
    Keys,
    /// Rules that permit the request's Redis commands.
    Commands,
    /// The right, or else rules that permit reading all keys of these spans.
    Spans(Right, Vec<&'r KeySpan>),
    /// The right for the action that an error names, or else a user of a tenant that [`tenant::permits`] the request.
    InTenant(Right, &'static str, &'r SpanRequest),
}

impl Need<'_> {
    /// Returns the need of a request.
    pub(super) fn of<'r>(action: &'r Action<'_>) -> Need<'r> {
        match action {
            Action::Request(request) => of_request(request),
            Action::Transaction(_) => Need::Keys,
            Action::Commands(_) => Need::Commands,
            Action::Span(request) => of_span(request),
            _ => Need::Right(Right::Administer, "send this request"),
        }
    }

    /// Returns `true` if the request uses keys or changes the cluster, so that the table must be synchronized.
    pub(super) fn is_sensitive(&self) -> bool {
        !matches!(self, Need::Right(Right::Connect | Right::Inspect, _))
    }

    /// Checks that `principal` may send `envelope`, which has this need. The keys of a request are checked later.
    pub(super) fn check(&self, principal: &Principal, envelope: &Envelope<'_>) -> Result<(), Rejection> {
        match self {
            Need::Right(right, action) => principal.require(*right, action),
            Need::InTenant(right, action, _) if principal.tenant().is_default() => principal.require(*right, action),
Need::InTenant(_, action, request) => match principal.limited_user(action)? {
Some(user) if tenant::permits(user, request) => Ok(()),
_ => Err(principal.deny(action, &format!("may {action} only in its own tenant, and only if its rules cover all keys and databases"))),
},
Need::Spans(right, _) if principal.has(*right) => Ok(()),
Need::Spans(..) if is_permitted_in_tenant(principal, &envelope.action) => Ok(()),
            Need::Spans(right, spans) => match principal.limited_user("watch keys")? {
                Some(user) if !spans.iter().all(|span| may_read_all(user, span)) => Err(principal.deny(
                    "watch keys",
                    &format!(
                        "may not read all keys with this prefix: that needs the role {}, or +get and a rule \
                         ~PREFIX* that covers them",
                        right.roles()
                    ),
                )),
                _ => Ok(()),
            },
            Need::Keys | Need::Commands => {
                let number = envelope.database;
                let may_use =
                    |rights: &Rights| u16::try_from(number).is_ok_and(|it| rights.allows_database(it));
                match principal.limited_user("use keys")? {
                    Some(user) if !may_use(&user.rights) => {
                        Err(principal.deny("select", &format!("may not use database {number}")))
                    }
                    _ => Ok(()),
                }
            }
        }
    }
}

fn is_permitted_in_tenant(principal: &Principal, action: &Action<'_>) -> bool {
    let Action::Span(request) = action else {
        return false;
    };
    // A refused client counts for the default tenant, so this records no second denial.
    !principal.tenant().is_default()
        && principal
            .key_user()
            .is_ok_and(|user| tenant::permits(user, request))
}

fn of_request<'r>(request: &Request<'_>) -> Need<'r> {
    match request {
        // A client finds nodes and leaders with these requests. `borders.rs` hides the keys in their responses.
        Request::Ping
        | Request::Status
        | Request::RangeLs
        | Request::NodeLs
        | Request::Routes { .. }
        | Request::Clock
        | Request::Init => Need::Right(Right::Connect, "connect"),
        // `Admin::inquire` checks the right of each question.
        Request::Inquire { .. } => Need::Right(Right::Connect, "connect"),
        Request::ReplicaShow { .. }
        | Request::RangeLoads
        | Request::Audits
        | Request::Clocks
        | Request::Picture => Need::Right(Right::Inspect, "inspect the cluster"),
        Request::Meta { query } => match meta::Query::decode(query.0) {
            Ok(meta::Query::Access { .. }) | Err(_) => Need::Right(Right::Administer, "send this query"),
            // The answer is passed on unchanged, and has the borders of all ranges.
            Ok(meta::Query::Ranges { .. }) => Need::Right(Right::Snapshot, "read the map of the ranges"),
            Ok(_) => Need::Right(Right::Inspect, "inspect the cluster"),
        },
        Request::MetaOrder { command } => match Command::decode(command.0) {
            Ok(
                Command::NoteBackup(_)
                | Command::ForgetBackup { .. }
                | Command::SetBackupFault { .. }
                | Command::NoteVerification { .. },
            ) => Need::Right(Right::Snapshot, "record backups"),
            _ => Need::Right(Right::Operate, "change the cluster"),
        },
        Request::RangeSplit(_) => Need::Right(Right::Operate, "split ranges"),
        Request::Join { .. } => Need::Right(Right::Administer, "add a node"),
        // `Envelope::read` replaces a `Once` with its write.
        Request::Once { .. } => Need::Right(Right::Administer, "send this request"),
        Request::Get { .. }
        | Request::Put { .. }
        | Request::Delete { .. }
        | Request::Scan { .. }
        | Request::Cas { .. }
        | Request::Batch { .. }
        | Request::PutWithTtl { .. }
        | Request::CasWithTtl { .. }
        | Request::Expire { .. }
        | Request::Ttl { .. }
        | Request::Increment { .. }
        | Request::GetMany { .. }
        | Request::DeleteMany { .. } => Need::Keys,
    }
}

fn of_span(request: &SpanRequest) -> Need<'_> {
    match request {
        SpanRequest::Describe(span) | SpanRequest::ListFences(span) => {
            Need::Spans(Right::Inspect, vec![span])
        }
        SpanRequest::Position(span) | SpanRequest::List(span) => Need::Spans(Right::Snapshot, vec![span]),
        SpanRequest::Changes { after, .. } | SpanRequest::ChangesUntilFlush(after) => Need::Spans(
            Right::Snapshot,
            after.iter().map(|position| &position.span).collect(),
        ),
        SpanRequest::AddFeed(..) | SpanRequest::RemoveFeed(..) => {
            Need::Right(Right::ManageFeeds, "change feeds")
        }
        SpanRequest::Cut { .. }
        | SpanRequest::CutAround { .. }
        | SpanRequest::KeepCut(_)
        | SpanRequest::ReadCut { .. }
        | SpanRequest::ReleaseCut(_) => {
            Need::InTenant(Right::Snapshot, "read a snapshot of the keys", request)
        }
        _ => Need::InTenant(Right::Administer, "restore keys", request),
    }
}

/// Returns `true` if one rule permits reading every key of a span of stored keys. A feed is not filtered key by
/// key, because its positions would still reveal the names of the other keys.
fn may_read_all(user: &User, span: &KeySpan) -> bool {
    let rights = &user.rights;
    let (id, _) = database::split(&span.start);
    // The hidden database of the default tenant encloses all other tenants.
    if id.tenant() != user.tenant || id.number() == database::HIDDEN {
        return false;
    }
    let number = id.number();
    let spans_of = |prefix: &[u8]| {
        if user.tenant.is_default() {
            KeySpan::of_prefix(number, prefix)
        } else {
            let start = database::key(id, prefix).into_owned();
            let end = crate::fanout::part::end_of_prefix(&start);
            vec![KeySpan {
                start: start.into(),
                end,
            }]
        }
    };
    let covers = |allowed: KeySpan| allowed.overlap(span).as_ref() == Some(span);
    let prefixes = rights.readable_prefixes().into_iter();
    let mut allowed = prefixes
        .filter(|(_, is_complete)| *is_complete)
        .flat_map(|(prefix, _)| spans_of(&prefix));
    let may_get = CommandId::find("get").is_some_and(|get| rights.allows_command(get));
    may_get && rights.allows_database(number) && allowed.any(covers)
}

/// Returns the entry that an accepted request gets in the security log, if it gets one.
pub(super) fn event(action: &Action<'_>) -> Option<(EventKind, String)> {
    Some(match action {
        Action::Request(Request::MetaOrder { command }) => {
            (EventKind::Order, Command::decode(command.0).ok()?.summary()?)
        }
        Action::Request(Request::RangeSplit(order)) if !order.dry_run => (
            EventKind::Order,
            order
                .range
                .map_or("split at keys".to_owned(), |range| format!("split range {range}")),
        ),
        Action::Span(SpanRequest::AddFeed(_, feed)) => (EventKind::Order, format!("add feed {}", feed.name)),
        Action::Span(SpanRequest::RemoveFeed(_, name)) => (EventKind::Order, format!("remove feed {name}")),
        Action::Span(SpanRequest::Cut { pin: true, .. } | SpanRequest::CutAround { pin: true, .. }) => {
            (EventKind::Snapshot, "take a full snapshot".to_owned())
        }
        Action::Span(SpanRequest::Cut { .. } | SpanRequest::CutAround { .. }) => {
            (EventKind::Snapshot, "take an incremental snapshot".to_owned())
        }
        Action::Span(SpanRequest::Fence { restore, .. } | SpanRequest::FenceFor { name: restore, .. }) => (
            EventKind::Restore,
            format!("start restore {}", fence_name_without_key(restore)),
        ),
        Action::Span(SpanRequest::Abort(_, restore)) => (
            EventKind::Restore,
            format!("abort restore {}", fence_name_without_key(restore)),
        ),
        Action::Span(SpanRequest::Unfence(_, restore)) => (
            EventKind::Restore,
            format!("finish restore {}", fence_name_without_key(restore)),
        ),
        _ => return None,
    })
}
