//! The errors of a request to the meta group.

use crate::answer::Refused;
use multiraft::Refusal;

/// Why there is no answer of the kind that was asked for.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failed {
    /// The meta group says no, and will again.
    #[error("{0}")]
    Refused(Refused),
    /// Nobody took it: it has no effect and may be sent again.
    #[error("the meta group cannot be reached: {0}")]
    Unavailable(Refusal),
    /// It may or may not have taken effect. All commands but `grant` may be sent again; a grant that was lost costs ids.
    #[error("the meta group may or may not have heard of it")]
    Unknown,
    /// It needs rules that some node does not have.
    #[error(
        "not all nodes are known to have this version, which this needs: upgrade those that have not, or try again in a moment if one has \
             just joined (a node that was never started counts for an hour)"
    )]
    Outdated,
    /// The answer is of a version that this node does not understand.
    #[error("the meta group's answer is not understood: is another version of flotilla running there?")]
    NotUnderstood,
}
