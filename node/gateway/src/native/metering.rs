//! Counts native requests in the meters of the Redis commands.
//!
//! A typed request for keys counts as a Redis command does. The Redis commands of a native client are counted by their
//! session. Admin requests mostly come from nodes and tools, so only their errors count, as rejections of `native|other`.

use crate::meters::{Blame, MeterId, TimedCall, UserMeter};
use bytes::Bytes;
use flotilla_client::internal::protocol::{Action, DENIED, Reason, Rejection, Request, Response, WRONG_TYPE};
use std::sync::LazyLock;

/// The first two bytes of every encoded rejection, which are the protocol's version and the number of the variant.
/// Decoding each response would cost allocations.
static REJECTION_START: LazyLock<Bytes> =
    LazyLock::new(|| Response::Rejected(Rejection::Unknown).encode().slice(..2));

/// The counting of one request.
pub(super) struct RequestMetering {
    meter: MeterId,
    has_begun: bool,
    timed: Option<TimedCall>,
}

impl RequestMetering {
    /// Returns the state of a request that is not decoded yet.
    pub(super) fn new() -> RequestMetering {
        RequestMetering {
            meter: MeterId::NATIVE_OTHER,
            has_begun: false,
            timed: None,
        }
    }

    /// Chooses the meter for `action`.
    pub(super) fn identify(&mut self, action: &Action<'_>) {
        self.meter = match action {
            Action::Request(Request::Batch { .. }) => MeterId::NATIVE_BATCH,
            Action::Request(Request::Cas { .. } | Request::CasWithTtl { .. }) => MeterId::NATIVE_CAS,
            Action::Request(Request::Delete { .. }) => MeterId::NATIVE_DELETE,
            Action::Request(Request::DeleteMany { .. }) => MeterId::NATIVE_DELETE_MANY,
            Action::Request(Request::Expire { .. }) => MeterId::NATIVE_EXPIRE,
            Action::Request(Request::Get { .. }) => MeterId::NATIVE_GET,
            Action::Request(Request::GetMany { .. }) => MeterId::NATIVE_GET_MANY,
            Action::Request(Request::Increment { .. }) => MeterId::NATIVE_INCREMENT,
            Action::Request(Request::Put { .. } | Request::PutWithTtl { .. }) => MeterId::NATIVE_PUT,
            Action::Request(Request::Scan { .. }) => MeterId::NATIVE_SCAN,
            Action::Request(Request::Ttl { .. }) => MeterId::NATIVE_TTL,
            Action::Transaction(_) => MeterId::NATIVE_TRANSACTION,
            _ => MeterId::NATIVE_OTHER,
        };
    }

    /// Counts the request as executed, because it has passed its checks.
    pub(super) fn begin(&mut self, user: &UserMeter) {
        if self.meter != MeterId::NATIVE_OTHER {
            self.has_begun = true;
            self.timed = user.begin(self.meter);
        }
    }

    /// Completes the count with the encoded `response`, which is `None` if the client gets none.
    pub(super) fn end(&self, user: &UserMeter, response: Option<&[u8]>) {
        let code = response.map_or(Some("UNKNOWN"), error_code);
        if self.has_begun || code.is_some() {
            user.count_received(1);
        }
        if let Some(call) = self.timed {
            user.end(call);
        }
        if let Some(code) = code {
            let blame = if self.has_begun {
                Blame::Failed
            } else {
                Blame::Rejected
            };
            user.count_error(blame(self.meter), code.as_bytes());
        }
    }
}

/// Returns the code with which the Redis port reports the same error, or `None` if `response` is no error.
fn error_code(response: &[u8]) -> Option<&'static str> {
    if !response.starts_with(&REJECTION_START) {
        return None;
    }
    let Ok(Response::Rejected(rejection)) = Response::read(response) else {
        return None;
    };
    Some(match rejection {
        Rejection::Refused(Reason::NoLeader | Reason::NoCluster) => "CLUSTERDOWN",
        Rejection::Refused(Reason::NoSpace) => "OOM",
        Rejection::Refused(_) => "TRYAGAIN",
        Rejection::Unknown => "UNKNOWN",
        // The client recognizes these two errors by the same phrases.
        Rejection::BadRequest(why) if why.starts_with(DENIED) => "NOPERM",
        Rejection::BadRequest(why) if why.starts_with(WRONG_TYPE) => "WRONGTYPE",
        _ => "ERR",
    })
}
