//! A direct implementation of the definition of linearizability, which tries every order. It suits only tiny
//! histories, and is used to test the fast paths.

use super::model::State;
use super::operation::{Ask, Operation, Outcome};

/// Returns `true` if one key's operations have a valid order. Takes exponential time.
pub(super) fn has_order(operations: &[Operation]) -> bool {
    let mut left: Vec<Operation> = operations
        .iter()
        .filter(|one| one.outcome != Outcome::Refused && !(one.is_unknown() && one.ask == Ask::Get))
        .copied()
        .collect();
    left.sort_by_key(|one| one.called);
    any_order(&left, State::NEVER)
}

/// Tries each remaining operation that no other one must precede, and recurses on the rest.
fn any_order(left: &[Operation], state: State) -> bool {
    if left.iter().all(Operation::is_unknown) {
        return true;
    }
    let first_end = left
        .iter()
        .filter_map(|one| Some(one.answered()?.0))
        .min()
        .unwrap_or(u64::MAX);
    let follows = |at: usize| {
        let is_before = |one: &Operation| one.client == left[at].client && one.answered().is_some();
        left[at].answered().is_some() && left[..at].iter().any(is_before)
    };
    (0..left.len())
        .filter(|at| left[*at].called <= first_end && !follows(*at))
        .any(|at| {
            let answer = left[at].answered().map(|(_, answer)| answer);
            let rest = [&left[..at], &left[at + 1..]].concat();
            state
                .after(&left[at].ask, answer)
                .is_some_and(|state| any_order(&rest, state))
        })
}
