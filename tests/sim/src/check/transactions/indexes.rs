//! Checks `indexes_exact` on the rows of one range.

use crate::check::{Verdict, require};
use crate::machine::State;
use crate::report::Totals;
use crate::wrong_clocks::REPAIR_MS;
use flotilla_kv::head::{Kind, decode_head};
use flotilla_kv::record::Record;
use flotilla_kv::state::user_key;
use flotilla_kv::types::hyperloglog::HyperLogLogOperation;
use flotilla_kv::types::is_indexed;
use flotilla_kv::types::sorted_set::SortedSetOperation;
use flotilla_kv::{
    self as kv, Answer, Direction, Failure, Query, Slice, Tree, Typed, TypedOperation, members,
};
use multiraft::{Queried, Timestamp};

const NAME: &str = "indexes_exact";
/// The length of a part's family and its score or deadline.
const PREFIX_BYTES: usize = 9;

pub(super) fn check(state: &State, totals: &mut Totals) -> Verdict {
    for (row, value) in &state.rows {
        let Some(key) = user_key(row).filter(|key| state.range.span().contains(key)) else {
            continue;
        };
        let Some(record) = Record::decode(value.clone()).filter(|record| record.is_collection) else {
            continue;
        };
        let (summary, body) = decode_head(&record.value).expect("a collection has a head");
        let prefix = members::prefix(key, summary.generation);
        let rows = state
            .rows
            .range(prefix.clone()..members::end_of(&prefix))
            .map(|(row, _)| &row[prefix.len()..]);
        let mut parts: Vec<_> = rows
            .chain(body.packed.iter().map(|(part, _)| part.0))
            .filter_map(|part| body.hidden.visible(part))
            .collect();
        parts.sort();
        let family = |family: u8| parts.iter().filter(move |part| part[0] == family);
        let due = match summary.kind {
            Kind::Hash => family(2)
                .next()
                .and_then(|part| Some(u64::from_be_bytes(*part[1..].first_chunk()?))),
            _ => (!body.hidden.is_empty()).then_some(0),
        };
        totals.states_with_shadows += u64::from(body.hidden.has_shadows());
        let place = || format!("{} {}: {}", state.group, state.applied, key.escape_ascii());
        require(is_due_at(summary.due, due, totals), NAME, || {
            format!(
                "{} is due at {due:?}, but its head says {:?}",
                place(),
                summary.due
            )
        })?;
        require(
            summary.due.is_none_or(|due| is_listed(state, key, due)),
            NAME,
            || format!("{} is due at {:?}, but is not in the index", place(), summary.due),
        )?;
        if summary.kind == Kind::String {
            totals.states_with_pieces += u64::from(!summary.is_packed());
            // The count of one key comes from its head, and that of a union from the pieces.
            let [noted, stored] =
                [1, 2].map(|times| read(state, vec![Slice(key); times], HyperLogLogOperation::Count.into()));
            require(noted == stored, NAME, || {
                format!(
                    "{} counts {noted:?} by its head, but {stored:?} by its pieces",
                    place()
                )
            })?;
        }
        if summary.kind == Kind::SortedSet {
            totals.states_with_ranks += u64::from(!body.meta.0.is_empty());
            for (rank, part) in family(1).enumerate().step_by(97) {
                let found = rank_of(state, key, &part[PREFIX_BYTES..]);
                // Without an index, a read leaves a long walk to a program.
                let is_deferred =
                    !is_indexed(key, &record.value) && found == Some(Answer::Failed(Failure::NeedsProgram));
                require(
                    is_deferred || found == Some(Answer::Tree(Tree::count(rank))),
                    NAME,
                    || format!("{} gives {found:?} for the member at rank {rank}", place()),
                )?;
            }
        }
    }
    Ok(())
}

/// Returns `true` if the due time in a head matches the one that the collection's parts give. The repair of a
/// clock moves only the time in the head, and the deadlines of fields are relative to that time.
fn is_due_at(in_head: Option<u64>, in_parts: Option<u64>, totals: &mut Totals) -> bool {
    let after_repairs = |repairs: u64| in_parts?.checked_sub(repairs * REPAIR_MS);
    let is_shifted =
        in_head.is_some() && (1..=totals.clock_repairs).any(|count| after_repairs(count) == in_head);
    totals.states_with_shifted_fields += u64::from(is_shifted);
    in_head == in_parts || is_shifted
}

/// Returns `true` if the range will find `key` at the time `due`, or is still rebuilding its index.
fn is_listed(state: &State, key: &[u8], due: u64) -> bool {
    let stats = kv::range_stats(&state.rows);
    let row = [&[kv::due::DUE], &due.to_be_bytes()[..], key].concat();
    stats.bytes.is_none()
        || (state.rows.contains_key(&row[..]) && stats.first_due.is_some_and(|first| first <= due))
}

fn rank_of(state: &State, key: &[u8], name: &[u8]) -> Option<Answer> {
    read(
        state,
        vec![Slice(key)],
        SortedSetOperation::Rank(Direction::Forward, Slice(name)).into(),
    )
}

fn read(state: &State, keys: Vec<Slice<'_>>, operation: TypedOperation<'_>) -> Option<Answer> {
    let query = Query::Typed(Typed {
        keys,
        seed: 0,
        operation,
        orders_whole_names: false,
    });
    match kv::evaluate(&state.rows, &query.encode(), Timestamp(0)) {
        Queried::Answer(answer) => Answer::decode(answer),
        _ => None,
    }
}
