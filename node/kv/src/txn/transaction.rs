//! Transactions, which run several commands and queries atomically in one log entry.
//!
//! The steps stay encoded inside the command, so decoding a command never recurses. A step cannot be another
//! transaction or a `Command::Once`.

use crate::answer::{self, Failure};
use crate::command::DecodedStep;
use crate::keyspace::applier::Applier;
use crate::keyspace::draft::Draft;
use crate::keyspace::state::{State, announce};
use crate::limits::{EXEC_ROWS_BYTES_MAX, GET_MANY_BYTES_MAX, PURGE_KEYS_MAX, STEP_BYTES};
use crate::operands::Watched;
use crate::query::{self};
use bytes::Bytes;

/// The size of the length prefix before each step's answer.
const FRAME_BYTES: usize = 4;

impl<S: State + ?Sized> Applier<'_, S> {
    /// Runs all steps, or none if a watched key has changed.
    ///
    /// A failed step does not stop the others. If the answers together are too large, the later ones are
    /// replaced with `AnswerTooLong` although their steps took effect. `exec` avoids this.
    pub(crate) fn transaction(
        &mut self,
        watched: &[Watched<'_>],
        steps: &[DecodedStep<'_>],
    ) -> Result<Bytes, Failure> {
        if self.has_changed(watched) {
            return Ok(answer::nil());
        }
        let mut bytes = 0;
        let answers: Vec<Bytes> = steps
            .iter()
            .map(|step| {
                let given = self.step(step);
                bytes += given.len();
                if bytes > GET_MANY_BYTES_MAX {
                    answer::failed(Failure::AnswerTooLong)
                } else {
                    given
                }
            })
            .collect();
        Ok(answer::many(&answers))
    }

    /// Runs a transaction that takes effect only if its answers fit in `bytes_max` bytes, and the rows that
    /// it reads and writes fit in `EXEC_ROWS_BYTES_MAX`. No step runs if a watched key has changed.
    pub(crate) fn exec(
        &mut self,
        watched: &[Watched<'_>],
        steps: &[DecodedStep<'_>],
        bytes_max: u64,
    ) -> Result<Bytes, Failure> {
        if self.has_changed(watched) {
            return Ok(answer::nil());
        }
        self.run_on_draft(steps, bytes_max, |_| false)
    }

    /// Runs steps that take effect only if none of them fails or finds a mismatch.
    pub(crate) fn atomic(&mut self, steps: &[DecodedStep<'_>], bytes_max: u64) -> Result<Bytes, Failure> {
        self.run_on_draft(steps, bytes_max, |answer| {
            answer::is_failed(answer) || answer::is_mismatch(answer)
        })
    }

    /// Runs `steps` on a draft, and keeps their changes unless they exceed a limit or `aborts` returns `true`
    /// for one of their answers.
    fn run_on_draft(
        &mut self,
        steps: &[DecodedStep<'_>],
        bytes_max: u64,
        aborts: fn(&[u8]) -> bool,
    ) -> Result<Bytes, Failure> {
        // An entry purges only a bounded number of expired keys, but a long transaction can write more
        // expiring keys than that, so purge in proportion to its length.
        (0..steps.len() / PURGE_KEYS_MAX).for_each(|_| self.purge());
        let bytes_max =
            usize::try_from(bytes_max).map_or(GET_MANY_BYTES_MAX, |most| most.min(GET_MANY_BYTES_MAX));
        announce(
            self.state,
            steps.iter().filter_map(|step| step.keys().routing_key()),
        );
        let outcome = self.with_draft(|drafted| {
            // A write to a large collection changes its head and a member row.
            drafted.state.reserve(2 * steps.len());
            let outcome = drafted.run_steps(steps, bytes_max, aborts);
            (matches!(outcome, Ok(DraftOutcome::Keep(_))), outcome)
        });
        outcome.map(|(DraftOutcome::Keep(answer) | DraftOutcome::Discard(answer))| answer)
    }

    fn has_changed(&self, watched: &[Watched<'_>]) -> bool {
        !watched.iter().all(|one| self.is_unchanged(one))
    }

    /// Runs one step, and returns its encoded answer.
    pub(crate) fn step(&mut self, step: &DecodedStep<'_>) -> Bytes {
        match step {
            DecodedStep::Write(command) => self.run(command).unwrap_or_else(answer::failed),
            DecodedStep::Read(query) => {
                query::evaluate_now(self.state, query, &self.counters, self.span, &self.budget)
            }
        }
    }
}

/// The encoded answer of the steps that ran on a draft, and whether their changes take effect.
enum DraftOutcome {
    Keep(Bytes),
    Discard(Bytes),
}

impl Applier<'_, Draft<'_>> {
    /// Runs `steps` until `aborts` returns `true` for an answer. Fails if they exceed a limit.
    fn run_steps(
        &mut self,
        steps: &[DecodedStep<'_>],
        bytes_max: usize,
        aborts: fn(&[u8]) -> bool,
    ) -> Result<DraftOutcome, Failure> {
        let mut answers = Vec::with_capacity(steps.len());
        let mut bytes = 0;
        for step in steps {
            let answer = self.step(step);
            if answer::needs_program(&answer) {
                return Err(Failure::NeedsProgram);
            }
            bytes += FRAME_BYTES + answer.len();
            if bytes > bytes_max {
                return Err(Failure::AnswerTooLong);
            }
            if self.state.touched() + (answers.len() + 1) * STEP_BYTES > EXEC_ROWS_BYTES_MAX {
                return Err(Failure::TooMuch);
            }
            // After a cache miss the result is discarded, so the remaining steps need not run.
            let is_aborted = aborts(&answer) || self.state.has_missed();
            answers.push(answer);
            if is_aborted {
                return Ok(DraftOutcome::Discard(answer::many(&answers)));
            }
        }
        Ok(DraftOutcome::Keep(answer::many(&answers)))
    }
}

#[cfg(test)]
mod tests;
