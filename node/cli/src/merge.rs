//! `flotilla range merge` for several ranges, or for one that is too large to freeze as a whole.
//!
//! A merge takes the keys of the right range out of service while it copies them. So the command splits a large range
//! into small parts, and merges one part after another. Each step is an ordinary split or merge, which the cluster
//! completes by itself. An interruption therefore leaves only some small ranges, and the error says how to continue.

use super::admin_request::{self, AcceptedRequest, WaitArguments};
use super::connect::failure;
use super::inquire::source;
use super::ops;
use super::output::Format;
use flotilla_client::internal::limits::PARTS_MAX;
use flotilla_client::internal::protocol::{RangeRow, SplitOrder};
use flotilla_client::{Client, Error};
use flotilla_config::exit::{Code, Failure};
use flotilla_meta::limits::MERGED_BYTES_MAX;
use flotilla_meta::{Ending, OperationState};
use flotilla_placement::admin::{AdminRequest, Change, check_border, weigh};
use flotilla_placement::words::{counted, size};
use flotilla_server::ranges::merge::PART_BYTES;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The timeout of a split, which reads its whole range.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(600);
/// The time for which a step is retried. The meta group learns of a split late, and the scheduler may move a new part.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of times that the merge of one part is repeated after it has failed, as it does when a leader dies.
pub(super) const RETRIES_MAX: u32 = 2;

/// A merge of one or more ranges into the range on their left.
pub(super) struct StepwiseMerge<'a> {
    client: &'a Client,
    left: u64,
    /// The range at whose start the left range must end, or `None` for the end of all keys. An ID stands for a
    /// border, because a range never changes its start, and the user may not see the borders.
    goal: Option<u64>,
    /// The range at whose start the left range ended at the last step.
    reached: u64,
    /// The sizes of the ranges that may have to be split.
    sizes: BTreeMap<u64, u64>,
    /// The range and the generation of the last split that was sent.
    splitting: Option<(u64, u64)>,
    /// The ID of the rightmost range that remains, or `None` while a step changes that range.
    last: Option<u64>,
    /// The number of failed operations since the left range last grew.
    retries: u32,
    /// The latest operation.
    operation: Option<u64>,
    progressed: Instant,
}

impl<'a> StepwiseMerge<'a> {
    /// Plans the merge of the ranges after `left`, `through` the given one. Returns `None` if a single operation does
    /// the work. A caller that does not wait gets a single operation whenever that is possible.
    pub(super) async fn plan(
        client: &'a Client,
        (left, generation): (u64, Option<u64>),
        through: Option<u64>,
        waits: bool,
    ) -> Result<Option<StepwiseMerge<'a>>, Failure> {
        let mut state = admin_request::settled_state(client, left, Change::Merge, false).await?;
        let ranges = ranges_from(client, left).await?;
        let count = match through {
            None => 1,
            Some(last) => ranges
                .iter()
                .position(|range| range.id == last)
                .filter(|at| *at > 0)
                .ok_or_else(|| {
                    let why = format!("there is no range {last} to the right of range {left}");
                    Failure::new(Code::Conflict, why)
                        .hint("`flotilla range ls` lists the ranges in key order")
                })?,
        };
        let bytes_of = |id| state.ranges.get(&id).map_or(0, |range| range.bytes);
        let sizes = BTreeMap::from_iter(
            ranges
                .iter()
                .skip(1)
                .take(count)
                .map(|it| (it.id, bytes_of(it.id))),
        );
        let bytes: u64 = sizes.values().sum();
        let total = bytes + bytes_of(left);
        let stays_whole = state.split_bytes == 0 || total <= state.split_bytes;
        let bytes_max = if waits && stays_whole {
            2 * PART_BYTES
        } else {
            MERGED_BYTES_MAX
        };
        if through.is_none() && bytes <= bytes_max {
            return Ok(None);
        }
        // Check everything but the size before any range is split.
        state.ranges.values_mut().for_each(|range| range.bytes = 0);
        weigh(&state, &request(left, generation))?;
        sizes.keys().try_for_each(|range| check_border(&state, *range))?;
        if !stays_whole {
            let total = size(total);
            let limit = size(state.split_bytes);
            let why = format!("the ranges hold {total} together, and a range is split again above {limit}");
            return Err(Failure::new(Code::Conflict, why).hint("raise split.bytes on all nodes first"));
        }
        check_neighbours(&ranges[count], ranges.get(count + 1))?;
        Ok(Some(StepwiseMerge {
            client,
            left,
            goal: ranges.get(count + 1).map(|range| range.id),
            reached: ranges[1].id,
            sizes,
            splitting: None,
            last: Some(ranges[count].id),
            retries: 0,
            operation: None,
            progressed: Instant::now(),
        }))
    }

    /// Carries out all steps, unless this is a dry run.
    pub(super) async fn run(
        mut self,
        wait: &WaitArguments,
        is_dry: bool,
        output: Format,
    ) -> Result<(), Failure> {
        let left = self.left;
        let what = format!(
            "{} with {}",
            counted(self.sizes.len(), "range"),
            size(self.sizes.values().sum())
        );
        let mut accepted = AcceptedRequest {
            says: format!("{what} will be merged into range {left} in steps"),
            dry_run: is_dry,
            has_effect: true,
            ..AcceptedRequest::default()
        };
        accepted.show(!is_dry, output);
        if is_dry {
            return Ok(());
        }
        let step = async || match self.step(output).await {
            Err(why) if why.code == Code::Conflict && self.progressed.elapsed() < STEP_TIMEOUT => Ok(None),
            result => result.map(|is_done| is_done.then_some(())),
        };
        let ended = wait.until(ops::LOOK, step).await;
        let ended = ended
            .and_then(|ended| ended.map_err(|end| end.failure("the merge stops after its current step")));
        ended.map_err(|why| self.explain(why))?;
        accepted.operation = self.operation;
        accepted.show_end(format!("merged {what} into range {left}"), output);
        Ok(())
    }

    /// Takes the next step if the previous one has ended. Returns `true` once all ranges are merged.
    ///
    /// The step follows from the current bounds of the ranges, so it may be repeated after a lost response. If the
    /// bounds are outdated, the generation in the request causes a conflict.
    async fn step(&mut self, output: Format) -> Result<bool, Failure> {
        let failed = |why| Failure::new(Code::Failed, why);
        if let Some(id) = self.operation {
            let operation = source(self.client).operation(id).await?;
            if operation.state == OperationState::Running {
                return Ok(false);
            }
            if operation.state == OperationState::Ended(Ending::Failed) && self.retries < RETRIES_MAX {
                self.operation = None;
                self.retries += 1;
                self.progressed = Instant::now();
                return Ok(false);
            }
            ops::check(&operation).map_err(|why| failed(why.message))?;
        }
        let id = self.left;
        let ranges = ranges_from(self.client, self.left).await?;
        let (left, right) = ranges
            .split_first()
            .ok_or_else(|| failed(format!("range {id} no longer exists")))?;
        let rest = self.remaining(left, right)?;
        let Some(next) = rest.first() else {
            return Ok(true);
        };
        self.last = rest.last().filter(|_| rest.len() > 1).map(|range| range.id);
        if rest[1..].iter().any(|range| range.id == self.reached) {
            return Err(failed(format!("range {id} was split during the merge")));
        } else if next.id != self.reached {
            self.reached = next.id;
            self.retries = 0;
            self.progressed = Instant::now();
            output.remark(&format!("{} left to merge", counted(rest.len(), "part")));
        }
        if let Some(bytes) = self.sizes.get(&next.id).filter(|bytes| **bytes > 2 * PART_BYTES) {
            return self.split(next, *bytes).await.map(|()| false);
        }
        // A dry run comes first, because the meta group's journal would record each refusal.
        let request = request(id, Some(left.generation));
        admin_request::submit_request(self.client, &request, true).await?;
        self.operation = admin_request::submit_request(self.client, &request, false)
            .await?
            .operation;
        Ok(false)
    }

    /// Returns the ranges that must still be merged into `left`, of all ranges to its `right`.
    fn remaining<'r>(&self, left: &RangeRow, right: &'r [RangeRow]) -> Result<&'r [RangeRow], Failure> {
        check_neighbours(left, right.first())?;
        let Some(goal) = self.goal else {
            return Ok(right);
        };
        let is_planned = |range: &RangeRow| self.sizes.contains_key(&range.id);
        match right.iter().position(|range| range.id == goal) {
            Some(count) => Ok(&right[..count]),
            // An automatic merge has taken the next range too.
            None if !right.iter().any(is_planned) => Ok(&[]),
            None => {
                let why = format!("range {goal}, before which the merge should end, no longer exists");
                Err(Failure::new(Code::Conflict, why))
            }
        }
    }

    /// Says in an error how to continue the merge.
    fn explain(&self, why: Failure) -> Failure {
        let command = format!("flotilla range merge {} --through", self.left);
        why.hint(match self.last {
            Some(last) => format!("continue with `{command} {last}`"),
            None => {
                format!("if `flotilla range ls` shows remaining parts, continue with `{command} LAST_PART`")
            }
        })
    }

    /// Splits a range into small parts, or fails if one would still be too large. Keys with one tag stay
    /// together, so there may be fewer parts than planned.
    async fn split(&mut self, range: &RangeRow, bytes: u64) -> Result<(), Failure> {
        let id = range.id;
        let generation = range.generation;
        if self
            .splitting
            .is_some_and(|sent| sent.0 == id && sent.1 != generation)
        {
            // The split has taken effect, but its response was lost.
            self.sizes.remove(&id);
            return Ok(());
        }
        let client = self.client.with_timeout(SPLIT_TIMEOUT);
        let order = |parts: u64, dry_run| SplitOrder {
            range: Some(id),
            generation: Some(generation),
            parts: Some(parts as u32),
            dry_run,
            ..SplitOrder::default()
        };
        let mut parts = bytes.div_ceil(PART_BYTES).min(PARTS_MAX as u64);
        let bytes_max = MERGED_BYTES_MAX.max(2 * bytes / parts);
        let mut after = loop {
            match client.split(&order(parts, true)).await {
                Ok(report) => break report.after,
                Err(Error::BadRequest(_)) if parts > 2 => parts = parts.div_ceil(2),
                Err(Error::BadRequest(_)) if bytes <= MERGED_BYTES_MAX => break Vec::new(),
                Err(Error::BadRequest(why)) => return Err(indivisible(id, &why)),
                Err(error) => return Err(failure(error)),
            }
        };
        let largest = after.iter().map(|part| part.bytes).max().unwrap_or(bytes);
        if largest > bytes_max {
            return Err(indivisible(id, &format!("one part would hold {}", size(largest))));
        }
        if !after.is_empty() {
            self.splitting = Some((id, generation));
            after = client.split(&order(parts, false)).await.map_err(failure)?.after;
        }
        self.sizes.remove(&id);
        self.sizes.extend(after.iter().map(|part| (part.id, part.bytes)));
        self.progressed = Instant::now();
        Ok(())
    }
}

/// Fails unless `next` starts where `range` ends. A node can briefly lack a range that was just split off.
fn check_neighbours(range: &RangeRow, next: Option<&RangeRow>) -> Result<(), Failure> {
    if range.end.as_ref() == next.map(|next| &next.start) {
        return Ok(());
    }
    let why = format!("the node does not know the range after range {} yet", range.id);
    Err(Failure::new(Code::Conflict, why).hint("run the command again"))
}

fn indivisible(range: u64, why: &str) -> Failure {
    let limit = size(MERGED_BYTES_MAX);
    let message = format!(
        "range {range} cannot be divided into equal parts of at most {limit} ({why}); split it before and \
         after its large collections or hash tags with `flotilla range split --at-key`, or shrink them"
    );
    Failure::new(Code::Failed, message)
}

fn request(range: u64, generation: Option<u64>) -> AdminRequest {
    let change = Change::Merge;
    AdminRequest::Range {
        range,
        generation,
        change,
    }
}

/// Returns the range `first` and all ranges to its right.
async fn ranges_from(client: &Client, first: u64) -> Result<Vec<RangeRow>, Failure> {
    let ranges = client.ranges().await.map_err(failure)?;
    Ok(ranges.into_iter().skip_while(|range| range.id != first).collect())
}
