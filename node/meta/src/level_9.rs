//! Recognizes a manual transfer that was started without the field `is_manual` of `Command::Conditional`.
//!
//! Command lines and nodes of 0.1.3 never set that field, and later ones omit it below feature level 10. The
//! operation's reason is then the only record of its author.

use crate::record::{OperationKind, Planned};

/// The reason of a change that an operator has requested. It must not change while the field can be missing.
pub const MANUAL_REASON: &str = "requested by an operator";

/// Returns `true` if `planned` is a leadership transfer whose reason says that an operator has requested it.
pub fn is_manual_transfer(planned: &Planned) -> bool {
    // The user's name follows the phrase.
    planned.kind == OperationKind::TransferLeader && planned.reason.starts_with(MANUAL_REASON)
}
