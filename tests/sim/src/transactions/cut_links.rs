//! Makes links fail silently, and checks `writes_leave_cut_link`: if one cut link is the only fault, a marked write ends
//! as unknown only while its sender still has time to repeat it through a relay.

use super::workload::LinkFaults;
use crate::clock::{MS, Nanos, SECOND};
use crate::schedule::WorldEvent;
use crate::world::World;
use multiraft::{NodeId, Outcome};

const NAME: &str = "writes_leave_cut_link";
/// The time that the real transport needs to report a dead link.
const LINK_TIMEOUT: Nanos = 5 * SECOND;
/// The time at which the only cut of a run begins. The ranges have elected their leaders by then.
pub(super) const CUT_AT: Nanos = 800 * MS;
/// The time that the sender of a write needs to repeat it.
const REPETITION_TIME: Nanos = 200 * MS;

impl World {
    fn link_faults(&self) -> LinkFaults {
        let workload = self.options.transactions.as_ref();
        workload.map_or(LinkFaults::Reported, |workload| workload.links)
    }

    /// Returns the time at which the caller learns of a call that is lost now, if links fail silently. That is at the end of
    /// the faults at the latest.
    pub(crate) fn link_timeout(&self) -> Option<Nanos> {
        let is_silent = self.link_faults() != LinkFaults::Reported && self.is_faulty();
        is_silent.then(|| self.options.safety.clamp(self.now, self.now + LINK_TIMEOUT))
    }

    /// Schedules the only cut of the run, if it has one. The link returns when the faults end.
    pub(crate) fn plan_cut_link(&mut self) {
        if self.link_faults() == LinkFaults::OneSilentCut {
            for (from, to) in [(NodeId(1), NodeId(2)), (NodeId(2), NodeId(1))] {
                self.schedule.push(
                    CUT_AT,
                    WorldEvent::Swizzle {
                        from,
                        to,
                        is_cut: true,
                    },
                );
            }
        }
    }

    /// Notes the deadline of a marked write that a node receives now, if it is reached before the faults end.
    pub(super) fn watch_deadline(&mut self, number: u64) {
        let deadline = self.now + self.transacting().workload.timeout;
        if self.link_faults() == LinkFaults::OneSilentCut && deadline < self.options.safety {
            self.transacting().deadlines.insert(number, deadline);
        }
    }

    /// Checks the outcome of a request, if its deadline was noted.
    pub(super) fn check_time_left(&mut self, number: u64, outcome: &Outcome) {
        let deadline = self.transacting().deadlines.remove(&number);
        let Some(deadline) = deadline.filter(|_| *outcome == Outcome::Unknown) else {
            return;
        };
        if self.now + REPETITION_TIME <= deadline {
            self.totals.writes_off_cut_links += 1;
        } else {
            let text = format!("request {number} ends as unknown when no time is left to repeat it");
            self.checkers.fail(NAME, text);
        }
    }
}
