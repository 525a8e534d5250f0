//! Checks that the membership in force is the last one in the replica's own log, committed or not (Raft §6).
//! It takes effect with its entry, and is reverted when that entry is replaced. A snapshot carries its own
//! membership. Every count of a majority depends on this.

use super::{Verdict, View, require};
use multiraft::{GroupId, NodeId, Status};

const NAME: &str = "the membership is the log's";

pub(super) fn on_status(view: &View, node: NodeId, group: GroupId, status: &Status) -> Verdict {
    let agrees = view.accepted(node, group, |log| *log.membership() == status.membership);
    require(agrees != Some(false), NAME, || {
        let logged = view.accepted(node, group, |log| log.membership().to_string());
        format!(
            "{node} {group}: in force is {}, the log says {logged:?}",
            status.membership
        )
    })
}
