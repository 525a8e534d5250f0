//! Checks durability: after all faults have healed, every acknowledged write is in the state that every
//! member has reached (see Raft §5.4.3).

use super::linearizable::Linearizable;
use super::state_machine::StateMachineSafety;
use super::{Verdict, require};
use multiraft::{GroupId, NodeId};
use std::collections::BTreeSet;

const NAME: &str = "acknowledged writes stay";

/// Checks that `nodes` have applied every entry that any replica of the group has applied.
pub(super) fn is_reached(machines: &StateMachineSafety, group: GroupId, nodes: &[NodeId]) -> Verdict {
    let last = machines.last(group);
    for node in nodes {
        let applied = machines.applied(*node, group);
        require(applied == last, NAME, || {
            format!("{node} {group}: applied {applied}, the group {last}, long after everything healed")
        })?;
    }
    Ok(())
}

pub(super) fn at_end(clients: &Linearizable, machines: &StateMachineSafety) -> Verdict {
    let present: BTreeSet<u64> = machines.writes().map(|command| command.write).collect();
    let lost = clients
        .acknowledged
        .iter()
        .find(|number| !present.contains(number));
    require(lost.is_none(), NAME, || {
        format!("write {lost:?} was acknowledged and is gone")
    })
}
