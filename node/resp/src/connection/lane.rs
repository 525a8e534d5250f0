//! Decides which commands of one connection may be outstanding together.
//!
//! `group_order` orders the requests to one group, and that is enough for most commands. A transaction over
//! several ranges belongs to no single group, so it runs alone. So does a command that finds its groups only
//! while it runs, such as a scan.
//!
//! With `resp.strict`, every command also waits for the earlier commands in other groups, except that a read
//! never waits for a read. A write of a collection always waits in that way, and later commands wait for it,
//! because applications store a job and then queue it without a transaction.

use crate::commands::call::Work;
use crate::fanout::part::{Keys, Part};
use flotilla_service::Kind;
use multiraft::GroupId;

/// The properties that a command must share with all outstanding commands in order to start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lane {
    /// Whether the command may run beside other commands with this property, in any group.
    is_concurrent: bool,
    /// The only group of the command, if the order within that group is sufficient for it.
    group: Option<GroupId>,
}

impl Lane {
    /// Returns the lane of the command that needs `work`.
    pub(crate) fn of(work: &Work, is_strict: bool) -> Lane {
        let (parts, group) = match work {
            Work::One(part, _) => (std::slice::from_ref(part), Some(part.group)),
            Work::Many(_, gather) if gather.may_enter_other_ranges() => return Lane::default(),
            Work::Many(parts, _) => (&parts[..], None),
            Work::Task(_) | Work::Publish(_) | Work::Routine(_) => return Lane::default(),
            Work::Exec(_, exec) if exec.has_separate() => return Lane::default(),
            Work::Exec(parts, _) => (&parts[..], Some(parts[0].group)),
        };
        if parts.iter().any(|part| part.keys == Keys::Spanning) {
            return Lane::default();
        }
        let is_read = |part: &Part| part.kind == Kind::Read && part.keys != Keys::Flushed;
        let is_ordered = is_strict || parts.iter().any(Part::writes_collection);
        Lane {
            is_concurrent: !is_ordered || parts.iter().all(is_read),
            group,
        }
    }

    /// Returns the properties that both lanes have, or `None` if their commands must not overlap.
    pub(crate) fn shared_with(self, other: Lane) -> Option<Lane> {
        let shared = Lane {
            is_concurrent: self.is_concurrent && other.is_concurrent,
            group: self.group.filter(|_| self.group == other.group),
        };
        (shared.is_concurrent || shared.group.is_some()).then_some(shared)
    }
}
