//! Shows each anomaly on a small history, and compares the checker with a search over all orders.

use std::collections::BTreeMap;

use super::Dependency::{ReadWrite, RealTime, WriteRead, WriteWrite};
use super::{Access, Dependency, Fate, Transaction, Violation, check};
use crate::rng::Rng;

type Lists = BTreeMap<u64, Vec<u64>>;

fn append(key: u64, number: u64) -> Access {
    Access::Append { key, number }
}

fn read(key: u64, list: &[u64]) -> Access {
    let list = list.to_vec();
    Access::Read { key, list }
}

fn during(began: u64, ended: u64, accesses: &[Access]) -> Transaction {
    let fate = Fate::Committed;
    let accesses = accesses.to_vec();
    Transaction {
        began,
        ended,
        fate,
        accesses,
    }
}

/// Returns a committed transaction that overlaps all others.
fn committed(accesses: &[Access]) -> Transaction {
    during(0, 100, accesses)
}

fn with_fate(fate: Fate, accesses: &[Access]) -> Transaction {
    Transaction {
        fate,
        ..during(0, 1, accesses)
    }
}

fn violation(history: &[Transaction]) -> Violation {
    check(history).unwrap_err().violation
}

/// Returns the cycle of `history`, starting at its least transaction.
fn cycle(history: &[Transaction]) -> Vec<(usize, Dependency)> {
    let Violation::Cycle(mut cycle) = violation(history) else {
        panic!("not a cycle: {:?}", violation(history));
    };
    let least = (0..cycle.len()).min_by_key(|&place| cycle[place].0).unwrap();
    cycle.rotate_left(least);
    cycle
}

#[test]
fn finds_numbers_that_must_not_be_read() {
    let key = 7;
    let reader = 1;
    let writer = 0;
    let number = 1;
    let found =
        |fate, list: &[u64]| violation(&[with_fate(fate, &[append(7, 1)]), committed(&[read(7, list)])]);
    assert_eq!(
        found(Fate::Unknown, &[1, 1]),
        Violation::Duplicate { key, reader, number }
    );
    assert_eq!(
        found(Fate::Committed, &[1, 2]),
        Violation::Phantom {
            key,
            reader,
            number: 2
        }
    );
    assert_eq!(
        found(Fate::Rejected, &[1]),
        Violation::RejectedWrite { key, reader, writer }
    );
}

#[test]
fn finds_intermediate_reads() {
    let key = 7;
    let reader = 1;
    let writer = 0;
    let expected = Violation::Intermediate { key, reader, writer };
    let both = committed(&[append(7, 1), append(7, 2)]);
    let other = committed(&[append(7, 3)]);
    for list in [&[1][..], &[2], &[2, 1], &[1, 3, 2]] {
        assert_eq!(
            violation(&[both.clone(), committed(&[read(7, list)]), other.clone()]),
            expected
        );
    }
    assert_eq!(
        violation(&[both, committed(&[read(7, &[1])]), committed(&[read(7, &[1, 2])])]),
        expected
    );
}

#[test]
fn finds_incompatible_orders() {
    let history = [append(7, 1), append(7, 2), read(7, &[2]), read(7, &[1, 2])].map(|one| committed(&[one]));
    assert_eq!(
        violation(&history),
        Violation::IncompatibleOrders {
            key: 7,
            readers: [2, 3]
        }
    );
}

#[test]
fn finds_transactions_that_contradict_themselves() {
    for accesses in [
        [append(7, 1), read(7, &[])],
        [read(7, &[1]), append(7, 1)],
        [read(7, &[]), read(7, &[2])],
    ] {
        let history = [committed(&accesses), committed(&[append(7, 2)])];
        assert_eq!(violation(&history), Violation::Internal { key: 7, reader: 0 });
    }
}

#[test]
fn finds_a_lost_append_only_if_it_was_acknowledged_before_the_read() {
    let key = 7;
    let reader = 1;
    let writer = 0;
    let history = |fate, began| {
        [
            with_fate(fate, &[append(7, 1)]),
            during(began, 9, &[read(7, &[])]),
        ]
    };
    assert_eq!(
        violation(&history(Fate::Committed, 2)),
        Violation::Lost { key, reader, writer }
    );
    assert!(check(&history(Fate::Committed, 1)).is_ok());
    assert!(check(&history(Fate::Unknown, 2)).is_ok());
}

#[test]
fn finds_a_cycle_of_writes() {
    let history = [
        committed(&[append(7, 1), append(8, 1)]),
        committed(&[append(7, 2), append(8, 2)]),
        committed(&[read(7, &[1, 2]), read(8, &[2, 1])]),
    ];
    assert_eq!(
        cycle(&history),
        [(0, WriteWrite { key: 7 }), (1, WriteWrite { key: 8 })]
    );
}

#[test]
fn finds_half_of_a_transaction_whose_fate_is_unknown() {
    let history = [
        with_fate(Fate::Unknown, &[append(7, 1), append(8, 1)]),
        committed(&[read(7, &[1]), read(8, &[])]),
    ];
    assert_eq!(
        cycle(&history),
        [(0, WriteRead { key: 7 }), (1, ReadWrite { key: 8 })]
    );
}

#[test]
fn finds_write_skew_and_lost_updates_that_no_later_read_shows() {
    for (one, other) in [(7, 8), (7, 7)] {
        let history = [
            committed(&[read(one, &[]), append(other, 1)]),
            committed(&[read(other, &[]), append(one, 2)]),
        ];
        assert_eq!(
            cycle(&history),
            [(0, ReadWrite { key: one }), (1, ReadWrite { key: other })]
        );
    }
}

#[test]
fn shows_a_stale_read_without_the_transactions_in_between() {
    let mut history = vec![during(0, 1, &[append(7, 1)]), during(98, 99, &[read(7, &[])])];
    history.extend((1..40).map(|step| during(2 * step, 2 * step + 1, &[read(7, &[1])])));
    assert_eq!(cycle(&history), [(0, RealTime), (1, ReadWrite { key: 7 })]);
    let text = check(&history).unwrap_err().to_string();
    for line in [
        "T0 precedes T1, because it was acknowledged before T1 began",
        "T1 precedes T0, because it read key 7 without the append of T0",
        "T1: from 98 to 99, committed; read [] in key 7",
    ] {
        assert!(text.contains(line), "{text}");
    }
}

/// Runs `accesses` on `lists`, and returns them with the results of their reads.
fn run(lists: &mut Lists, accesses: &[Access]) -> Vec<Access> {
    let step = |access: &Access| match *access {
        Access::Append { key, number } => {
            lists.entry(key).or_default().push(number);
            append(key, number)
        }
        Access::Read { key, .. } => read(key, lists.entry(key).or_default()),
    };
    accesses.iter().map(step).collect()
}

/// Generates transactions that overlap in time and take effect one after another. Keys retire over time.
fn serial_history(rng: &mut Rng, length: u64) -> Vec<Transaction> {
    let mut lists = Lists::new();
    let transaction = |index: u64| {
        let steps = 0..=rng.below(3);
        let planned: Vec<Access> = (steps.map(|step| match (index / 20 + rng.below(3), rng.below(2)) {
            (key, 0) => append(key, index * 4 + step),
            (key, _) => read(key, &[]),
        }))
        .collect();
        let (fate, takes_effect) = match rng.below(10) {
            0 => (Fate::Rejected, false),
            1 | 2 => (Fate::Unknown, rng.below(2) == 0),
            _ => (Fate::Committed, true),
        };
        let accesses = if takes_effect {
            run(&mut lists, &planned)
        } else {
            planned
        };
        let began = index.saturating_sub(rng.below(4));
        let ended = index + rng.below(4);
        Transaction {
            began,
            ended,
            fate,
            accesses,
        }
    };
    (0..length).map(transaction).collect()
}

#[test]
fn passes_a_long_serial_history_in_any_order() {
    let mut history = serial_history(&mut Rng::new(1), 20_000);
    let summary = check(&history).unwrap();
    assert_eq!(summary.committed + summary.rejected + summary.unknown, 20_000);
    assert!(
        (1..summary.unknown).contains(&summary.unknown_observed),
        "{summary:?}"
    );
    history.reverse();
    assert_eq!(check(&history), Ok(summary));
}

/// Returns whether some order of `rest` explains its reads, starting from `lists`.
fn has_order(rest: &[&Transaction], lists: &Lists) -> bool {
    let required = || rest.iter().filter(|one| one.fate == Fate::Committed);
    let can_be_first = |place: usize| {
        let mut rest = rest.to_vec();
        let mut lists = lists.clone();
        let first = rest.remove(place);
        let reads_agree = run(&mut lists, &first.accesses) == first.accesses;
        (first.fate == Fate::Unknown || (first.fate == Fate::Committed && reads_agree))
            && required().all(|other| other.ended >= first.began)
            && has_order(&rest, &lists)
    };
    required().count() == 0 || (0..rest.len()).any(can_be_first)
}

/// Changes the time, the fate or a read of one transaction.
fn disturb(rng: &mut Rng, one: &mut Transaction) {
    let step = rng.below(one.accesses.len() as u64) as usize;
    match (rng.below(6), &mut one.accesses[step]) {
        (0, _) => one.fate = [Fate::Committed, Fate::Rejected, Fate::Unknown][rng.below(3) as usize],
        (1, Access::Read { list, .. }) => list.reverse(),
        (2, Access::Read { list, .. }) => list.push(rng.below(24)),
        (3 | 4, Access::Read { list, .. }) => list.truncate(list.len().saturating_sub(1)),
        _ => {
            one.began = rng.below(8);
            one.ended = one.began + rng.below(3);
        }
    }
}

#[test]
fn agrees_with_a_search_over_all_orders() {
    let mut violations = 0;
    for seed in 0..5_000 {
        let mut rng = Rng::new(seed);
        let mut history = serial_history(&mut rng, 6);
        for _ in 0..rng.below(5) {
            let index = rng.below(6) as usize;
            disturb(&mut rng, &mut history[index]);
        }
        let is_valid = has_order(&history.iter().collect::<Vec<_>>(), &Lists::new());
        assert_eq!(check(&history).is_ok(), is_valid, "seed {seed}: {history:#?}");
        violations += usize::from(!is_valid);
    }
    assert!((1_000..4_000).contains(&violations), "{violations}");
}
