//! Limits the memory that all programs of a node hold in fetched rows, in Lua and in unread replies.
//!
//! The reply of a command that a script calls counts only while it is converted for Lua, which is after the
//! node has built it.

use crate::limits::{PROGRAM_BYTES_FREE, PROGRAMS_BYTES_MAX};
use crate::sharing::{UserLoad, admits};
use bytes::Bytes;
use flotilla_script::Budget;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory for the programs of one user.
#[derive(Clone)]
pub(super) struct Memory {
    /// The number of bytes that are charged to all users.
    pub(super) total: Arc<AtomicUsize>,
    pub(super) user: Arc<UserLoad>,
}

impl Memory {
    /// Charges for `bytes` until the result is dropped. Small amounts are free, so that short programs always run.
    /// Returns `None` if the node has reached its limit, and its reserve has no room for this user.
    pub(super) fn charge(&self, bytes: usize) -> Option<Charge> {
        if bytes <= PROGRAM_BYTES_FREE {
            return Some(Charge(None));
        }
        let own = self.user.program_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let total = self.total.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let charge = Charge(Some((self.clone(), bytes)));
        admits(own, total, PROGRAMS_BYTES_MAX).then_some(charge)
    }

    /// Returns the budget for one run of a script. Its reservations are charged until it is dropped.
    pub(super) fn budget(&self) -> Rc<dyn Budget> {
        Rc::new(ScriptBudget {
            memory: self.clone(),
            charges: RefCell::default(),
        })
    }
}

struct ScriptBudget {
    memory: Memory,
    charges: RefCell<Vec<Charge>>,
}

impl Budget for ScriptBudget {
    fn reserve(&self, bytes: usize) -> bool {
        let charge = self.memory.charge(bytes);
        charge
            .map(|charge| self.charges.borrow_mut().push(charge))
            .is_some()
    }
}

/// An amount of `Memory`.
#[derive(Default)]
pub(crate) struct Charge(Option<(Memory, usize)>);

impl Charge {
    /// Returns `reply` in a form that keeps the charge until the connection has copied it to its output.
    pub(crate) fn attach(self, reply: Bytes) -> Bytes {
        match self.0 {
            Some(_) => Bytes::from_owner(ChargedBytes { reply, _charge: self }),
            None => reply,
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if let Some((memory, bytes)) = &self.0 {
            memory.user.program_bytes.fetch_sub(*bytes, Ordering::Relaxed);
            memory.total.fetch_sub(*bytes, Ordering::Relaxed);
        }
    }
}

struct ChargedBytes {
    reply: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.reply
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unread_reply_holds_its_charge_but_small_ones_still_pass() {
        let memory = Memory {
            total: Arc::default(),
            user: crate::sharing::Sharing::default().user_of(1),
        };
        let reply = memory.charge(PROGRAMS_BYTES_MAX).unwrap().attach("long".into());
        assert!(memory.charge(PROGRAM_BYTES_FREE + 1).is_none());
        assert!(memory.charge(PROGRAM_BYTES_FREE).is_some());
        drop(reply);
        assert!(memory.charge(PROGRAMS_BYTES_MAX).is_some());
    }
}
