//! Tests proposals that the caller withdraws through `AnswerSink::may_propose`.

use super::*;

/// An answer sink that allows only proposals with an even number, and only in one term.
struct SelectiveSink(Arc<OutcomeSink>, Term);

impl AnswerSink for SelectiveSink {
    fn answer(&self, number: u64, outcome: Outcome) {
        self.0.answer(number, outcome);
    }

    fn may_propose(&self, number: u64, term: Term) -> bool {
        term == self.1 && number.is_multiple_of(2)
    }
}

#[test]
fn a_withdrawn_proposal_is_refused_and_the_others_keep_their_order() {
    let mut trio = Trio::led_by_first(1);
    let term = trio.status(0, GROUP).hard_state.term;
    let sink = Arc::new(SelectiveSink(Arc::clone(&trio.clerk), term));
    for turn in [&[101][..], &[103, 104, 105, 106]] {
        for &number in turn {
            let sink = sink.clone();
            trio.nodes[0].sender.push(Event::Propose {
                group: GROUP,
                payload: Tally::add(number),
                ticket: Ticket { sink, number },
            });
        }
        trio.settle();
    }
    for number in [101, 103, 105] {
        assert_eq!(trio.outcome(number), refused(Refusal::Overloaded));
    }
    assert_eq!(
        [104, 106].map(|number| trio.outcome(number)),
        [104, 210].map(answered)
    );
    let worker = &trio.nodes[0].worker;
    assert_eq!((worker.waiting(), worker.waiting_bytes()), (0, 0));
}
