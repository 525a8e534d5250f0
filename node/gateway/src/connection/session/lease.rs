//! Pauses a connection while its node lacks the lease on the table of users.
//!
//! The connection's user may have been deleted meanwhile. So a command about data waits for the lease, and so do the
//! answers and messages that arrive. If the user turns out to have changed, the answers to the requests in flight are
//! replaced with an unknown outcome, because they may hold values that were written after the change.

use super::Session;
use crate::commands::permission;
use crate::protocol::spec::Spec;
use flotilla_access::User;
use multiraft::Outcome;
use std::sync::Arc;
use tokio::time::Instant;

/// A connection's view of the lease.
#[derive(Default)]
pub(super) struct LeaseState {
    /// The term of the lease at the last check, or `None` if the node had no lease.
    term: Option<u64>,
    /// Whether the lease was checked since the session last advanced, which saves reading the clock for each answer.
    is_checked: bool,
    interruption: Option<Interruption>,
    /// Whether a command about data has started since all requests were last answered. Other commands, such as INFO,
    /// must be answered while the node is cut off.
    awaits_data: bool,
    /// Whether the answers to all requests in flight are replaced. No command starts until they have arrived.
    is_withholding: bool,
}

/// A period without the lease.
struct Interruption {
    /// The connection's user when the period began.
    user: Option<Arc<User>>,
    /// The time at which the connection stops waiting, or `None` once it has passed.
    deadline: Option<Instant>,
    answers: Vec<(u64, Outcome)>,
    /// Whether the next command stays in the input buffer.
    has_postponed: bool,
}

impl LeaseState {
    /// Returns `true` if the node had its lease at the last check.
    pub(super) fn is_held(&self) -> bool {
        self.term.is_some()
    }

    /// Returns `true` if the command that was parsed last has not been executed, because it waits for the lease.
    pub(super) fn has_postponed(&self) -> bool {
        self.interruption.as_ref().is_some_and(|it| it.has_postponed)
    }

    /// Returns `true` if the connection must not start a command.
    pub(super) fn is_blocking(&self) -> bool {
        self.is_withholding || self.has_postponed()
    }

    /// Returns the time at which the connection stops waiting for the lease.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.interruption.as_ref()?.deadline
    }

    /// Returns `true` if the command `spec` must wait for the lease, and then blocks the connection.
    pub(super) fn postpones(&mut self, spec: &Spec) -> bool {
        let Some(interruption) = &mut self.interruption else {
            self.awaits_data = self.awaits_data || permission::needs_current_users(spec);
            return false;
        };
        interruption.has_postponed = interruption.deadline.is_some() && permission::needs_current_users(spec);
        interruption.has_postponed
    }
}

impl Session {
    /// Checks the lease before the session advances.
    pub(super) fn follow_lease(&mut self) {
        self.check_lease();
        self.lease.is_checked = false;
        if let Some(interruption) = &mut self.lease.interruption {
            // A connection that is about to be closed refuses its commands, which needs no lease.
            interruption.has_postponed &= self.refusal.is_none();
        }
        if !self.has_command_in_flight() {
            self.lease.awaits_data = false;
            self.lease.is_withholding = false;
        }
    }

    /// Returns `true` if a command is in flight. Held reads count, because they may still enter the pipeline and read again.
    pub(super) fn has_command_in_flight(&self) -> bool {
        !self.pipeline.is_answered() || !self.held.is_empty()
    }

    /// Returns `outcome` if the pipeline may have it now. Otherwise keeps or replaces it.
    pub(super) fn screen_answer(&mut self, number: u64, outcome: Outcome) -> Option<Outcome> {
        self.check_lease();
        let is_trusted = self.lease.is_held() && !self.lease.is_withholding;
        if is_trusted || !self.lease.awaits_data || !may_hold_data(&outcome) {
            return Some(outcome);
        }
        match &mut self.lease.interruption {
            Some(interruption) if interruption.deadline.is_some() => {
                interruption.answers.push((number, outcome))
            }
            _ => self.pipeline.withhold(number, &outcome),
        }
        None
    }

    #[inline]
    fn check_lease(&mut self) {
        if std::mem::replace(&mut self.lease.is_checked, true) {
            return;
        }
        let term = self.node.options.guard.lease().term();
        if term.is_none() || term != self.lease.term {
            self.follow_interruption(term);
        }
    }

    /// Handles an interruption that lasts if `term` is `None`, and that has ended otherwise.
    #[cold]
    fn follow_interruption(&mut self, term: Option<u64>) {
        let now = Instant::now();
        let mut interruption = self.lease.interruption.take().unwrap_or_else(|| Interruption {
            user: self.state.login.user().cloned(),
            deadline: Some(now + self.node.options.request_timeout),
            answers: Vec::new(),
            has_postponed: false,
        });
        self.lease.term = term;
        self.state.login.set_leased(term.is_some());
        self.state.closing |= !self.state.login.refresh();
        let rights = self.state.login.user().map(|user| &user.rights);
        let has_changed = rights != interruption.user.as_ref().map(|user| &user.rights);
        if has_changed && self.lease.awaits_data && self.has_command_in_flight() {
            self.lease.is_withholding = true;
            if let Some(blocked) = &self.blocked {
                // The command would otherwise take an element that its client never gets.
                blocked.fail(permission::UNSYNCHRONIZED);
            }
        }

        let mut answers = Vec::new();
        if term.is_some() || interruption.deadline.is_some_and(|deadline| deadline <= now) {
            answers = std::mem::take(&mut interruption.answers);
            interruption.deadline = None;
            interruption.has_postponed = false;
        }
        self.lease.interruption = term.is_none().then_some(interruption);
        for (number, outcome) in answers {
            self.on_answer(number, outcome);
        }
    }
}

/// Returns `false` for a failure, and for the replies with which a blocking command ends without an element.
fn may_hold_data(outcome: &Outcome) -> bool {
    let Outcome::Answered(answer) = outcome else {
        return false;
    };
    let codes: [&[u8]; 3] = [b"-REFUSED ", b"-CLUSTERDOWN ", b"-NOPERM "];
    let is_refusal = codes.iter().any(|code| answer.starts_with(code));
    !is_refusal && !matches!(&answer[..], b"" | b"*-1\r\n" | b"_\r\n")
}
