//! Checks the rights for a read again before its response is sent, and charges for the request and the response.
//!
//! A read can wait for a change, a lock or a leader. If its user loses a right meanwhile, the response could hold
//! values that were written afterwards. A write keeps its response, because a denial would hide that it took effect.
//! Only a Redis command that may write gets an unknown outcome instead.
//!
//! If the node's budget has no room, requests and the responses to reads are replaced with `Overloaded`, which an application
//! may retry. The response to a write is dropped only if the budget is full, and the client then sees an unknown outcome.

use super::keys::{KeyLimits, KeyTranslator};
use super::metering::RequestMetering;
use super::rights::Need;
use super::session::{Principal, Session};
use super::usage::{ConnectionUsage, UsageTable};
use crate::memory::Charge;
use bytes::Bytes;
use flotilla_client::internal::protocol::{Action, Envelope, Reason, Rejection, Request, Response};
use std::sync::Arc;

/// The size up to which a message is not counted, in bytes. The transport reserves memory for it.
const UNCOUNTED_BYTES: usize = 256;

/// A handle for sending the response to one request. If it is dropped without a response, the client sees an
/// unknown outcome.
pub trait Reply: Send + 'static {
    /// Sends the encoded response. Must not block.
    fn send(self, payload: Bytes);
}

impl Reply for transport_quic::internal::Reply {
    fn send(self, payload: Bytes) {
        transport_quic::internal::Reply::send(self, payload);
    }
}

/// A [`Reply`] that sends a rejection instead of the response if the client may no longer make the request.
pub(super) struct CheckedReply<R> {
    pub(super) inner: R,
    pub(super) session: Arc<Session>,
    pub(super) request: Bytes,
    /// The client's identity when the request arrived.
    principal: Arc<Principal>,
    pub(super) usage: Arc<ConnectionUsage>,
    /// The charge for `request`.
    pub(super) charge: Option<Charge>,
    pub(super) metering: RequestMetering,
}

impl<R> CheckedReply<R> {
    /// Wraps the reply to the encoded `request`. It must be called before the request is first checked.
    pub(super) fn new(
        inner: R,
        session: &Arc<Session>,
        request: &Bytes,
        usages: &UsageTable,
    ) -> CheckedReply<R> {
        CheckedReply {
            inner,
            session: session.clone(),
            request: request.clone(),
            principal: session.principal().clone(),
            usage: session.usage(usages).clone(),
            charge: None,
            metering: RequestMetering::new(),
        }
    }

    /// Charges for the request. Returns `false` if there is no memory for it.
    pub(super) fn admit(&mut self) -> bool {
        if self.request.len() <= UNCOUNTED_BYTES {
            return true;
        }
        self.charge = self.usage.charge(self.request.len());
        self.charge.is_some()
    }

    /// Returns `response` with its charge, or a rejection if there is no memory for it. Returns `None` if the response to
    /// a write must be dropped.
    fn charged(&self, response: Bytes) -> Option<Bytes> {
        if response.len() <= UNCOUNTED_BYTES {
            return Some(response);
        }
        if let Some(charge) = self.usage.charge(response.len()) {
            return Some(charge.attach(response));
        }
        if Envelope::read(&self.request).is_ok_and(|envelope| envelope.action.is_write()) {
            let memory = &self.usage.memory;
            let has_room = memory.held() + response.len() <= memory.limit();
            return has_room.then(|| Charge::new(memory, response.len()).attach(response));
        }
        Some(Response::Rejected(Rejection::Refused(Reason::Overloaded)).encode())
    }

    fn check(&self) -> Result<(), Rejection> {
        let is_current = self.session.guard().is_current();
        let current = self.session.principal();
        if is_current && Arc::ptr_eq(&current, &self.principal) {
            return Ok(());
        }
        let Ok(envelope) = Envelope::read(&self.request) else {
            return Ok(());
        };
        let need = Need::of(&envelope.action);
        let has_changed =
            || Ok::<_, Rejection>(current.key_user()?.rights != self.principal.key_user()?.rights);
        if envelope.action.is_write() || !need.is_sensitive() {
            // The reply to a command can hold values, even if the command may write.
            let is_withheld = need == Need::Commands && has_changed().unwrap_or(true);
            return if is_withheld {
                Err(Rejection::Unknown)
            } else {
                Ok(())
            };
        }
        if !is_current {
            return Err(Rejection::Refused(Reason::NoLeader));
        }
        need.check(&current, &envelope)?;
        if need == Need::Keys {
            KeyTranslator::translate(&current, KeyLimits::NONE, false, &self.request, &envelope)?;
        }
        // The earlier rules have selected the keys in these responses. If they have changed, the client must retry.
        let is_scan = matches!(envelope.action, Action::Request(Request::Scan { .. }));
        if (is_scan || need == Need::Commands) && has_changed()? {
            return Err(Rejection::Refused(Reason::Overloaded));
        }
        Ok(())
    }
}

impl<R: Reply> CheckedReply<R> {
    pub(super) fn reject(self, rejection: Rejection) {
        self.send(Response::Rejected(rejection).encode());
    }
}

impl<R: Reply> Reply for CheckedReply<R> {
    fn send(mut self, payload: Bytes) {
        let payload = match self.check() {
            Ok(()) => payload,
            Err(rejection) => Response::Rejected(rejection).encode(),
        };
        self.charge = None;
        let payload = self.charged(payload);
        self.metering.end(self.usage.meter(), payload.as_deref());
        if let Some(payload) = payload {
            self.inner.send(payload);
        }
    }
}
