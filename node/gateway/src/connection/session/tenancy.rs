//! Moves a connection to the tenant of its user, and makes it wait for that tenant's `Quota` and fair share.

use super::Session;
use crate::connection::invalidator::Invalidator;
use crate::node::Node;
use crate::protocol::spec::Spec;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// The interval at which a command that waits for its tenant's `Quota` asks again.
const RETRY_INTERVAL: Duration = Duration::from_millis(2);

/// The state of a connection as a client of its tenant.
#[derive(Default)]
pub(super) struct Tenancy {
    /// The time at which the next command, which had to wait, is considered again.
    pub(super) retry: Option<Instant>,
    /// Whether a command about data has started since the tenant was last noted as active.
    pub(super) has_used_data: bool,
}

impl Tenancy {
    /// Returns `true` if the command `spec` must wait for the tenant of `node`, and then blocks the connection.
    #[inline]
    pub(super) fn postpones(&mut self, node: &Node, spec: &Spec) -> bool {
        let pause = node
            .workload
            .paused_until(std::time::Instant::now)
            .filter(|_| spec.is_about_data());
        let eviction = || node.quota.delays(spec).then(|| Instant::now() + RETRY_INTERVAL);
        self.retry = pause.map(Instant::from_std).or_else(eviction);
        self.retry.is_some()
    }
}

impl Session {
    /// Prepares for the next command, after the login has been checked against the table.
    #[inline]
    pub(super) fn follow_tenant(&mut self) {
        self.tenancy.retry.take_if(|at| *at <= Instant::now());
        if self.state.login.node().tenant != self.node.tenant && !self.state.closing {
            self.change_tenant();
        }
    }

    /// Returns `true` if the command `spec` may give the connection another tenant. It must then wait for the replies to all
    /// earlier commands.
    pub(super) fn may_change_tenant(&self, spec: &Spec) -> bool {
        matches!(spec.name, "auth" | "hello" | "reset")
            && self.node.options.guard.policy().table().uses_tenants()
    }

    /// Makes the further commands run for the tenant of the connection's user.
    #[cold]
    fn change_tenant(&mut self) {
        // Only a change of the table can find commands in flight, and those must not continue for the new tenant.
        self.pipeline.drain(&mut self.out, true);
        if !self.pipeline.is_empty() || !self.held.is_empty() {
            self.state.closing = true;
            return;
        }
        let previous = std::mem::replace(&mut self.node, self.state.login.node().clone());
        self.state.leave_tenant(&previous);
        self.invalidator = Invalidator::default();
        self.pipeline.set_node(&self.node);
        if !self.node.tenant.is_default() {
            self.node
                .options
                .counters
                .connections
                .fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records that the connection yields its thread with commands left.
    pub(in crate::connection) fn note_yield(&self) {
        self.node.workload.note_delay();
    }

    /// Records for the other tenants that this one is active at the time `now`, if the client has used data.
    pub(in crate::connection) fn note_activity(&mut self, now: Instant) {
        if std::mem::take(&mut self.tenancy.has_used_data) {
            self.node.workload.note_active(now.into_std());
        }
    }
}
