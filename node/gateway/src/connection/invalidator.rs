//! Sends the invalidations of one connection, so that each follows the replies that may hold the old value.
//!
//! An invalidation therefore waits for the replies to all commands that have started. A command can take seconds,
//! and a client that shares its connection answers from its cache meanwhile. So after a short wait, the
//! invalidation is sent ahead of those replies. It is then repeated whenever some of them have been written.

use crate::clients::invalidations::Invalidations;
use crate::clients::tracking::Mode;
use crate::commands::call::SessionState;
use crate::database::visibility::Visibility;
use crate::limits::OUTPUT_BYTES_SOFT;
use crate::protocol::reply::{Protocol, Reply};
use bytes::BytesMut;
use flotilla_access::KeyAccess;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// The time after which an invalidation is sent ahead of the replies for which it waits. Most replies come
/// sooner, so a client usually gets each invalidation once, as from Redis.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// The invalidations of a connection that wait for replies.
#[derive(Default)]
pub(super) struct Invalidator {
    /// The oldest invalidations, with the sequence number of the first command that they may precede.
    oldest: Option<(u64, Invalidations)>,
    /// The invalidations that were sent ahead while `oldest` waited. They take its place afterwards. Adding them
    /// to it would extend its wait, which might then never end on a busy connection.
    newer: Invalidations,
    /// The sequence number of the first unwritten reply when `oldest` and `newer` were last sent ahead.
    sent_before: Option<u64>,
    /// The time at which invalidations must be sent ahead, if the client may have a stale value.
    deadline: Option<Instant>,
}

impl Invalidator {
    /// Returns the time at which `advance` must be called even if no reply is ready.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Sends the invalidations that are due. `unwritten` has the sequence numbers of the replies that are not
    /// in `out` yet.
    #[inline]
    pub(super) fn advance(&mut self, state: &mut SessionState, unwritten: Range<u64>, out: &mut BytesMut) {
        if out.len() >= OUTPUT_BYTES_SOFT {
            return;
        }
        if let Some(mut redirected) = state.client.redirected.take() {
            hide_foreign_keys(&mut redirected, state);
            write(&redirected, state, out);
        }
        if self.oldest.is_some() || state.client.invalidations.has_any() {
            self.send_due(state, unwritten, out);
        }
    }

    fn send_due(&mut self, state: &mut SessionState, unwritten: Range<u64>, out: &mut BytesMut) {
        loop {
            if let Some((after, oldest)) = &self.oldest {
                if *after > unwritten.start {
                    return self.send_ahead(state, unwritten.start, out);
                } else if !send(&[oldest], state, out) {
                    return;
                }
            }
            let mut next = state.client.invalidations.take().unwrap_or_default();
            next.merge(&self.newer);
            *self = Invalidator::default();
            if next.is_empty() {
                return;
            }
            self.oldest = Some((unwritten.end, next));
        }
    }

    /// Sends the invalidations that the client has not received since its latest reply, once they have waited for
    /// `WAIT_MAX` or are many. `next_reply` is the sequence number of the first unwritten reply.
    fn send_ahead(&mut self, state: &mut SessionState, next_reply: u64, out: &mut BytesMut) {
        let must_repeat = self.sent_before != Some(next_reply);
        if !must_repeat && !state.client.invalidations.has_any() {
            return;
        }
        let now = Instant::now();
        let deadline = *self.deadline.get_or_insert(now + WAIT_MAX);
        // A new leader invalidates thousands of keys within the wait, and commands often wait just then.
        if now < deadline && !state.client.invalidations.is_urgent() {
            return;
        }
        let latest = state.client.invalidations.take().unwrap_or_default();
        // The repetitions come last, because the mailbox of a REDIRECT target may lack the room for all names.
        let is_sent = match &self.oldest {
            Some((_, oldest)) if must_repeat => send(&[&latest, oldest, &self.newer], state, out),
            _ => send(&[&latest], state, out),
        };
        self.newer.merge(&latest);
        self.sent_before = is_sent.then_some(next_reply);
        self.deadline.take_if(|_| is_sent);
    }
}

/// Hides the keys that this connection may not read among the invalidations of another one, which may have another
/// user.
fn hide_foreign_keys(redirected: &mut Invalidations, state: &SessionState) {
    if state.login.key_names().shows_all() {
        return;
    }
    // An invalidation does not name its database. With BCAST, it can come from any database.
    let rights = state.login.user().map(|user| &user.rights);
    let rights = rights.filter(|rights| redirected.has_read_keys || rights.allows_all_databases());
    redirected.hide_keys(|key| rights.is_some_and(|rights| rights.allows_key(key, KeyAccess::Read)));
}

/// Writes or redirects all `sets` of invalidations. Returns `false` if `out` must reach the socket first.
fn send(sets: &[&Invalidations], state: &mut SessionState, out: &mut BytesMut) -> bool {
    let Some(options) = state.login.node().trackers.options(state.client.id) else {
        return true;
    };
    // The user may have lost the right to see all names since the client has asked for them.
    let is_allowed =
        |user| options.mode != Mode::Broadcast || !Visibility::new(state.database, user).is_restricted();
    match &options.redirect {
        _ if !state.login.user().is_some_and(is_allowed) => state.closing = true,
        None => sets.iter().for_each(|set| write(set, state, out)),
        Some(_) if !out.is_empty() => return false,
        Some(target) if target.is_closed.load(Ordering::Relaxed) && state.protocol == Protocol::Three => {
            let mut reply = Reply::new(out, state.protocol);
            reply.push(2);
            reply.bulk(b"tracking-redir-broken");
            reply.integer(target.id.cast_signed());
        }
        Some(target) => target.redirected.post(&target.wake, |waiting| {
            sets.iter().for_each(|set| waiting.merge(set))
        }),
    }
    true
}

fn write(invalidations: &Invalidations, state: &SessionState, out: &mut BytesMut) {
    if state.protocol == Protocol::Three || state.is_in_subscribed_mode() {
        invalidations.write(&mut Reply::new(out, state.protocol));
    }
}
