//! Sends the invalidations of one connection, each after the replies that may hold the old value.

use crate::commands::call::SessionState;
use crate::invalidations::Invalidations;
use crate::limits::OUTPUT_BYTES_SOFT;
use crate::protocol::reply::{Protocol, Reply};
use crate::tracking::Mode;
use crate::visibility::Visibility;
use bytes::BytesMut;
use std::ops::Range;
use std::sync::atomic::Ordering;

/// The invalidations that wait for replies, with the sequence number of the first command that they may
/// precede.
#[derive(Default)]
pub(super) struct Invalidator(Option<(u64, Invalidations)>);

impl Invalidator {
    /// Sends the invalidations that are due. `unwritten` has the sequence numbers of the replies that are not
    /// in `out` yet.
    #[inline]
    pub(super) fn advance(&mut self, state: &mut SessionState, unwritten: Range<u64>, out: &mut BytesMut) {
        if out.len() >= OUTPUT_BYTES_SOFT {
            return;
        }
        if let Some(redirected) = state.client.redirected.take() {
            write(&redirected, state, out);
        }
        while let Some((after, invalidations)) = self
            .0
            .take()
            .or_else(|| Some((unwritten.end, state.client.invalidations.take()?)))
        {
            if after > unwritten.start || !send(&invalidations, state, out) {
                self.0 = Some((after, invalidations));
                return;
            }
        }
    }
}

/// Writes or redirects `invalidations`. Returns `false` if `out` must reach the socket first.
fn send(invalidations: &Invalidations, state: &mut SessionState, out: &mut BytesMut) -> bool {
    let Some(options) = state.login.node().notifier.trackers.options(state.client.id) else {
        return true;
    };
    // The user may have lost the right to see all names since the client has asked for them.
    let is_allowed =
        |user| options.mode != Mode::Broadcast || !Visibility::new(state.database, user).is_restricted();
    match &options.redirect {
        _ if !state.login.user().is_some_and(is_allowed) => state.closing = true,
        None => write(invalidations, state, out),
        Some(_) if !out.is_empty() => return false,
        Some(target) if target.is_closed.load(Ordering::Relaxed) && state.protocol == Protocol::Three => {
            let mut reply = Reply {
                out,
                protocol: state.protocol,
            };
            reply.push(2);
            reply.bulk(b"tracking-redir-broken");
            reply.integer(target.id.cast_signed());
        }
        Some(target) => target
            .redirected
            .post(&target.wake, |waiting| waiting.merge(invalidations)),
    }
    true
}

fn write(invalidations: &Invalidations, state: &SessionState, out: &mut BytesMut) {
    if state.protocol == Protocol::Three || state.is_in_subscribed_mode() {
        invalidations.write(&mut Reply {
            out,
            protocol: state.protocol,
        });
    }
}
