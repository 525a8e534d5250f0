//! Tests the limit on the proposals that a worker holds while its machine is slow.

use super::*;

const WAIT_MAX: Duration = Duration::from_millis(20);

/// A sink whose proposals accept a wait of [`WAIT_MAX`], so that the worker may hold them.
struct PacedSink(Arc<OutcomeSink>);

impl AnswerSink for PacedSink {
    fn answer(&self, number: u64, outcome: Outcome) {
        self.0.answer(number, outcome);
    }

    fn wait_max(&self) -> Option<Duration> {
        Some(WAIT_MAX)
    }
}

/// Proposes `bytes` bytes on node 0, takes one turn, and returns the number of the ticket.
fn propose_paced(trio: &mut Trio, bytes: usize) -> u64 {
    let number = trio.ticket().number;
    let sink = Arc::new(PacedSink(Arc::clone(&trio.clerk)));
    trio.nodes[0].sender.push(Event::Propose {
        group: GROUP,
        payload: Bytes::from(vec![0; bytes]),
        ticket: Ticket { sink, number },
    });
    trio.turn(0);
    number
}

#[test]
fn held_proposals_stay_within_the_limit_on_waiting_bytes() {
    let options = WorkerOptions {
        waiting_bytes_max: 100,
        ..WorkerOptions::default()
    };
    let mut trio = Trio::with_options(1, options);
    trio.lead(0, 1);
    // No job ever runs, so the worker appends two proposals and holds the later ones.
    trio.nodes[0].worker.jobs = Some(Default::default());
    propose_paced(&mut trio, 1);
    propose_paced(&mut trio, 1);
    // The second round shows that the proposals of the first have released their bytes.
    for _ in 0..2 {
        let held = [60, 40].map(|bytes| propose_paced(&mut trio, bytes));
        let excess = propose_paced(&mut trio, 1);
        assert_eq!(trio.nodes[0].worker.waiting_bytes(), 2);
        assert_eq!(held.map(|ticket| trio.outcome(ticket)), [None, None]);
        assert_eq!(trio.outcome(excess), refused(Refusal::Overloaded));

        let expired = Instant(trio.clock.now.get()) + WAIT_MAX;
        trio.clock.now.set(expired.0);
        trio.turn(0);
        for ticket in held {
            assert_eq!(trio.outcome(ticket), refused(Refusal::Overloaded));
        }
    }
}
