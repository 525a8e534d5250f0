//! Compares the replicas of ranges: begins audits of what this node leads, and does what follows from what its own replicas
//! found. How states are compared, and who is right, is `audit`'s business.

use crate::apply::{Audits, Finding};
use crate::kv::Slice;
use crate::options::AuditOptions;
use crate::range_ops::audit::{Answer, PIECE_BYTES, Step, Verdict};
use crate::service::{self, Kind, Request, Service, Target};
use crate::telemetry::metrics::Metrics;
use crate::time::wall_clock;
use crate::view::View;
use bytes::Bytes;
use multiraft::host::Intake;
use multiraft::{Control, GroupId, Outcome};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

/// After a start there are other things to do.
const FIRST: Duration = Duration::from_secs(60);
/// How often to look for ranges that are due, at most and at least.
const LOOKS: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(60)];
/// How long one entry may take.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a replica tries to say what it found: without it the others may still know enough.
const SAYINGS_MAX: u32 = 5;

/// Audits the ranges of one node.
pub(crate) struct Auditor {
    pub(crate) options: AuditOptions,
    pub(crate) service: Arc<dyn Service>,
    pub(crate) view: View,
    pub(crate) audits: Arc<Audits>,
    pub(crate) intake: Intake,
    pub(crate) metrics: Arc<Metrics>,
}

impl Auditor {
    /// Runs until it is dropped. Findings are heeded also where audits are off: other nodes may begin some.
    pub(crate) async fn run(self) {
        let (found, findings) = unbounded_channel();
        self.audits.tell(move |finding| {
            let _ = found.send(finding); // nobody listens once the node stops
        });
        tokio::join!(self.set_level_check(findings), self.begin());
    }

    async fn set_level_check(&self, mut findings: UnboundedReceiver<Finding>) {
        while let Some(finding) = findings.recv().await {
            match finding {
                Finding::Summed {
                    group,
                    audit,
                    replica,
                    sum,
                } => {
                    let step = Step::Found {
                        audit,
                        replica: replica.0,
                        sum,
                    };
                    tokio::spawn(say(self.service.clone(), group, step.encode()));
                }
                Finding::Ended {
                    group,
                    audit,
                    verdict,
                } => self.conclude(group, audit, verdict),
            }
        }
    }

    fn conclude(&self, group: GroupId, audit: u64, verdict: Verdict) {
        self.metrics.audits.ended(verdict);
        let range = group.0;
        match verdict {
            Verdict::Same => tracing::debug!(range, audit, "the replica's state is that of the others"),
            Verdict::Differs { own, others } => {
                tracing::error!(
                    range,
                    audit,
                    own = format!("{own:032x}"),
                    others = format!("{others:032x}"),
                    "the state of the replica on this node differs from that of most others: it is barred, and serves nothing \
                     any more; docs/operations.md says what to do"
                );
                self.intake.order(Control::Bar(group));
            }
            Verdict::Unclear => tracing::error!(
                range,
                audit,
                "the replicas of the range differ, and no state is that of most of them: all go on, and one is wrong; \
                 docs/operations.md says what to do"
            ),
        }
    }

    /// Audits what is due, one range after the other.
    async fn begin(&self) {
        let AuditOptions { rate, interval } = self.options;
        if rate == 0 {
            return;
        }
        tokio::time::sleep(FIRST.min(interval)).await; // pace: see FIRST
        let mut begun: BTreeMap<GroupId, Instant> = BTreeMap::new();
        loop {
            let led = self.view.led_here();
            begun.retain(|group, _| led.contains(group));
            for group in self.due(&led, &begun) {
                begun.insert(group, Instant::now());
                if let Err(why) = self.audit(group).await {
                    tracing::debug!(range = group.0, why, "an audit was not completed");
                }
            }
            let pause = (interval / 100).clamp(LOOKS[0], LOOKS[1]);
            tokio::time::sleep(pause).await; // pace: see LOOKS
        }
    }

    /// Ranges with several replicas whose last audit, as far as this node saw any, is too long ago.
    fn due(&self, led: &[GroupId], begun: &BTreeMap<GroupId, Instant>) -> Vec<GroupId> {
        let interval = self.options.interval;
        let (ended, now) = (self.audits.ended(), wall_clock());
        let is_recent = |group: &GroupId| {
            let ended = ended.get(group);
            ended.is_some_and(|ended| is_within(ended.at, now, interval))
                || begun.get(group).is_some_and(|begun| begun.elapsed() < interval)
        };
        let has_several = |group: &GroupId| {
            let range = self.view.of(*group);
            range.is_some_and(|range| range.replicas.len() > 1)
        };
        let led = led.iter().copied();
        led.filter(|group| !is_recent(group) && has_several(group))
            .collect()
    }

    /// Err: this node leads the range no more, or lost sight of the audit; whoever leads begins another one.
    async fn audit(&self, group: GroupId) -> Result<(), &'static str> {
        let (mut audit, mut from) = (0, Vec::new());
        loop {
            let step = Step::Sum {
                audit,
                from: Slice(&from),
                // The first piece is a single row: what follows is read from the disk meanwhile.
                bytes: if audit == 0 { 1 } else { PIECE_BYTES },
            };
            let answer = ask(&self.service, group, step.encode()).await;
            let Some(Answer::Summed {
                audit: id,
                next,
                bytes,
            }) = answer
            else {
                return Err("the range has another leader, or none, or a replica that restarted");
            };
            self.metrics.audits.bytes.inc_by(bytes);
            let weight = bytes.max(u64::from(PIECE_BYTES)) as f64;
            let pause = Duration::from_secs_f64(weight / self.options.rate as f64);
            tokio::time::sleep(pause).await; // pace: the rate that the options allow
            match next {
                Some(next) => (audit, from) = (id, next),
                None => return Ok(()),
            }
        }
    }
}

/// Tells the members what the replica here found. Saying it twice is saying it once.
async fn say(service: Arc<dyn Service>, group: GroupId, step: Bytes) {
    for _ in 0..SAYINGS_MAX {
        if ask(&service, group, step.clone()).await.is_some() {
            return;
        }
    }
    tracing::debug!(range = group.0, "no leader heard what the replica here found");
}

async fn ask(service: &Arc<dyn Service>, group: GroupId, payload: Bytes) -> Option<Answer> {
    let request = Request {
        target: Target::Group(group),
        kind: Kind::Write,
        payload,
        timeout: PROPOSAL_TIMEOUT,
    };
    match service::ask(service, request).await {
        Some(Outcome::Answered(answer)) => Answer::decode(&answer),
        _ => None,
    }
}

/// Whether a wall clock showed `at` less than `interval` ago. A time that lies ahead was noted by a clock that has been set back since.
fn is_within(at: u64, now: u64, interval: Duration) -> bool {
    Duration::from_millis(now.abs_diff(at)) < interval
}

#[test]
fn an_audit_that_ended_in_an_hour_is_not_recent() {
    let (now, interval) = (1_700_000_000_000, Duration::from_secs(60));
    assert!(is_within(now - 59_000, now, interval) && !is_within(now - 60_000, now, interval));
    assert!(!is_within(now + 3_600_000, now, interval));
}
