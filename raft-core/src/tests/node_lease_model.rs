//! Explores every state of a small model of node leases (`docs/internals/raft.md`).
//!
//! The model has one leader and one follower, and checks steps 1 to 3 of the argument: whenever the leader counts on
//! the follower, the follower may not vote. The remaining steps are the usual intersection of majorities.
//!
//! Time advances in ticks without an end, because all deadlines are relative. A message that was sent stays
//! deliverable, so it can be lost, repeated and overtaken. Responses with node pledges are dropped once they could
//! give no time. The follower's clock is as fast as the drift allows, so a pledge lasts one tick less than it seems.

use std::collections::BTreeSet;

/// The true length of a pledge in ticks.
const PLEDGE: u8 = 3;
/// The number of heartbeat rounds.
const ROUNDS: u8 = 3;

/// A condition of the protocol that a run leaves out.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Omission {
    DriftMargin,
    NewCopyAfterExpiry,
    SilenceAfterStart,
    CopyOlderThanRound,
    DropBeforeRound,
    OnlyLaterRoundReleases,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "the variables of the model are independent"
)]
struct State {
    /// Bit `n` is set if a request, or a response to one, was sent for the time `n` ticks ago.
    requests: u8,
    responses: u8,
    /// The remaining ticks of each node's current copy.
    given: u8,
    held: u8,
    is_withdrawn: bool,
    /// The remaining ticks in which the restarted follower does not vote.
    silence: u8,
    /// The round of the follower's bond, and whether the bond is to the current copy.
    bond: Option<(u8, bool)>,
    round: u8,
    /// Whether the follower has agreed to rest in the latest round.
    has_agreed: bool,
    is_copy_older_than_round: bool,
    /// Whether the leader counts on the current copy.
    counts: bool,
}

impl State {
    fn is_safe(self) -> bool {
        let is_bound = matches!(self.bond, Some((_, true))) && self.given > 0;
        !(self.counts && self.held > 0) || is_bound || self.silence > 0
    }

    fn successors(self, omitted: Option<Omission>) -> Vec<State> {
        let has = |condition| omitted != Some(condition);
        let lease = PLEDGE + u8::from(!has(Omission::DriftMargin));
        let mut all = Vec::new();
        let mut step = |change: &dyn Fn(&mut State)| {
            let mut next = self;
            change(&mut next);
            all.push(next);
        };
        step(&|it| it.tick(lease));
        step(&|it| it.requests |= 1);
        step(&|it| it.is_withdrawn = true);
        step(&|it| it.restart(has(Omission::SilenceAfterStart)));
        // A very old request still extends the follower's copy.
        step(&|it| it.give(0));
        for age in 0..lease {
            step(&|it| it.give(self.requests & 1 << age));
            if self.responses & 1 << age != 0 {
                step(&|it| it.receive(lease - age, has(Omission::NewCopyAfterExpiry)));
            }
        }
        if self.round < ROUNDS {
            step(&|it| it.send_round(has(Omission::DropBeforeRound)));
        }
        for round in 1..=self.round {
            for rests in [false, true] {
                step(&|it| it.receive_round(round, rests, has(Omission::OnlyLaterRoundReleases)));
            }
        }
        if self.has_agreed {
            step(&|it| it.counts = it.is_copy_older_than_round || !has(Omission::CopyOlderThanRound));
        }
        all
    }

    fn tick(&mut self, lease: u8) {
        for ages in [&mut self.requests, &mut self.responses] {
            *ages = (*ages << 1) & ((1 << lease) - 1);
        }
        for ticks in [&mut self.given, &mut self.held, &mut self.silence] {
            *ticks = ticks.saturating_sub(1);
        }
    }

    fn restart(&mut self, is_silent: bool) {
        self.bond = None;
        self.silence = PLEDGE;
        self.given = PLEDGE;
        self.is_withdrawn = is_silent;
    }

    fn give(&mut self, request: u8) {
        if self.given == 0 {
            self.bond = self.bond.map(|(round, _)| (round, false));
            self.is_withdrawn = false;
        }
        if !self.is_withdrawn {
            self.given = PLEDGE;
            self.responses |= request;
        }
    }

    fn receive(&mut self, ticks: u8, starts_new_copy: bool) {
        if self.held == 0 && starts_new_copy {
            self.counts = false;
            self.is_copy_older_than_round = false;
        }
        self.held = self.held.max(ticks);
    }

    fn send_round(&mut self, drops_copy: bool) {
        self.round += 1;
        self.counts &= !drops_copy;
        self.has_agreed = false;
        self.is_copy_older_than_round = true;
    }

    fn receive_round(&mut self, round: u8, rests: bool, compares_rounds: bool) {
        self.bond.take_if(|(bound, _)| round > *bound || !compares_rounds);
        if rests {
            self.bond.get_or_insert((round, true));
            self.has_agreed |= round == self.round;
        }
    }
}

/// Returns all reachable states, or one that is not safe.
fn explore(omitted: Option<Omission>) -> Result<BTreeSet<State>, State> {
    let mut seen = BTreeSet::new();
    let mut pending = vec![State::default()];
    while let Some(state) = pending.pop() {
        if !state.is_safe() {
            return Err(state);
        }
        pending.extend(
            state
                .successors(omitted)
                .into_iter()
                .filter(|next| seen.insert(*next)),
        );
    }
    Ok(seen)
}

#[test]
fn a_follower_may_not_vote_while_its_leader_counts_on_it() {
    let states = explore(None).expect("every state is safe");
    println!("{} states", states.len());
    assert!(
        states
            .iter()
            .any(|state| state.counts && state.held > 0 && state.round == ROUNDS)
    );
}

#[test]
fn each_condition_is_necessary() {
    for omitted in [
        Omission::DriftMargin,
        Omission::NewCopyAfterExpiry,
        Omission::SilenceAfterStart,
        Omission::CopyOlderThanRound,
        Omission::DropBeforeRound,
        Omission::OnlyLaterRoundReleases,
    ] {
        assert!(explore(Some(omitted)).is_err(), "{omitted:?}");
    }
}
