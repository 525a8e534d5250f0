//! Converts a range's refusal into the rejection that a native client receives.

use flotilla_client::protocol::{Reason, Rejection};
use multiraft::Refusal;

/// Returns the rejection that a native client receives for `refusal`.
pub(crate) fn refused(refusal: Refusal) -> Rejection {
    Rejection::Refused(match refusal {
        Refusal::NotLeader(_) | Refusal::NoSuchGroup | Refusal::NotVoter | Refusal::Change(_) => {
            Reason::NoLeader
        }
        Refusal::Overloaded => Reason::Overloaded,
        Refusal::NoSpace => Reason::NoSpace,
        Refusal::Stopping => Reason::Stopping,
        Refusal::TooLarge => {
            return Rejection::BadRequest("the request is too large for one log entry".to_string());
        }
    })
}
