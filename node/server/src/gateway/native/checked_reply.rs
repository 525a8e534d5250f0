//! Checks the rights for a read again before its response is sent.
//!
//! A read can wait for a change, a lock or a leader. If its user loses a right meanwhile, the response could hold
//! values that were written afterwards. A write keeps its response, because a denial would hide that it took effect.

use super::Reply;
use super::rights::Need;
use super::session::{Principal, Session};
use bytes::Bytes;
use flotilla_client::protocol::{Action, Envelope, Reason, Rejection, Request, Response, Version};
use std::sync::Arc;

/// A [`Reply`] that sends a rejection instead of the response if the client may no longer make the request.
pub(super) struct CheckedReply<R> {
    pub(super) inner: R,
    session: Arc<Session>,
    request: Bytes,
    /// The client's identity when the request arrived.
    principal: Arc<Principal>,
}

impl<R> CheckedReply<R> {
    /// Wraps the reply to the encoded `request`. It must be called before the request is first checked.
    pub(super) fn new(inner: R, session: &Arc<Session>, request: &Bytes) -> CheckedReply<R> {
        CheckedReply {
            inner,
            session: session.clone(),
            request: request.clone(),
            principal: session.principal().clone(),
        }
    }

    fn check(&self) -> Result<(), Rejection> {
        let current = self.session.principal();
        if Arc::ptr_eq(&current, &self.principal) {
            return Ok(());
        }
        let Ok(envelope) = Envelope::read(&self.request) else {
            return Ok(());
        };
        let need = Need::of(&envelope.action);
        if envelope.action.is_write() || !need.is_sensitive() {
            return Ok(());
        }
        need.check(&current, &envelope)?;
        // The page of a scan was filtered by the earlier rules. If they have changed, the client must retry.
        if let Action::Request(Request::Scan { .. }) = envelope.action
            && let Some(user) = current.limited_user("scan")?
            && self
                .principal
                .limited_user("scan")?
                .map(|earlier| &earlier.rights)
                != Some(&user.rights)
        {
            return Err(Rejection::Refused(Reason::Overloaded));
        }
        Ok(())
    }
}

impl<R: Reply> Reply for CheckedReply<R> {
    fn send(self, payload: Bytes) {
        let payload = match self.check() {
            Ok(()) => payload,
            Err(rejection) => Response::Rejected(rejection).encode_in(Version::of(&self.request)),
        };
        self.inner.send(payload);
    }
}
