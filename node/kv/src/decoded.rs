//! A command that is decoded together with the commands inside it, so that a replica decodes each of them once.

use crate::command::{Command, DecodedStep};
use crate::encoding::{Slice, Undecodable};
use crate::info::Keys;
use crate::keyspace::span::Span;
use crate::operands::{Mark, WindowMark};
use crate::query::Query;

/// The steps of a transaction, or an error if one of them cannot be decoded.
pub(crate) type DecodedSteps<'a> = Result<Vec<DecodedStep<'a>>, Undecodable>;

/// The command of a log entry.
pub(crate) struct DecodedWrite<'a> {
    /// The mark of the `Command::Once` that wraps the command, if there is one.
    pub(crate) mark: Option<Mark>,
    /// The mark of the `Command::Windowed` that wraps the command, if there is one.
    pub(crate) window: Option<WindowMark>,
    /// The command, without such a wrapper.
    pub(crate) command: Command<'a>,
    /// The steps of the command. There are none unless it is a transaction.
    pub(crate) steps: DecodedSteps<'a>,
}

impl<'a> DecodedWrite<'a> {
    /// Decodes the payload of a log entry.
    pub(crate) fn decode(payload: &'a [u8]) -> Result<Self, Undecodable> {
        match Command::decode(payload)? {
            Command::Once { mark, command } => DecodedWrite::marked(mark, command),
            Command::Windowed { mark, command } => Ok(DecodedWrite {
                window: Some(mark),
                ..DecodedWrite::new(None, Command::decode_once(command)?)
            }),
            command => Ok(DecodedWrite::new(None, command)),
        }
    }

    /// Decodes the contents of a `Command::Once`.
    pub(crate) fn marked(mark: Mark, command: Slice<'a>) -> Result<Self, Undecodable> {
        Ok(DecodedWrite::new(Some(mark), Command::decode_once(command)?))
    }

    fn new(mark: Option<Mark>, command: Command<'a>) -> Self {
        let steps = steps_of(&command);
        DecodedWrite {
            mark,
            window: None,
            command,
            steps,
        }
    }

    /// Returns the key that routes the command, as `Keys::routing_key` does.
    pub(crate) fn routing_key(&self) -> Option<&'a [u8]> {
        match (self.command.info().keys, &self.steps) {
            (Keys::Steps([], _), Ok(steps)) => steps.first()?.keys().routing_key(),
            (keys, _) => keys.routing_key(),
        }
    }

    /// Returns `true` if the command is an `Exec` that has a read, and no operation of a data type.
    pub(crate) fn reads_strings(&self) -> bool {
        let steps = || self.steps.iter().flatten();
        matches!(self.command, Command::Exec { .. })
            && steps().any(|step| matches!(step, DecodedStep::Read(_)))
            && !steps().any(|step| {
                matches!(
                    step,
                    DecodedStep::Read(Query::Typed(_)) | DecodedStep::Write(Command::Typed(_))
                )
            })
    }

    /// Returns `true` if a range with these `bounds` may apply the command, as `Keys::are_within` does.
    pub(crate) fn is_within(&self, bounds: Span<'_>) -> bool {
        match (self.command.info().keys, &self.steps) {
            (Keys::Steps(watched, _), Ok(steps)) => {
                Keys::Steps(watched, &[]).are_within(bounds)
                    && steps.iter().all(|step| step.keys().are_within(bounds))
            }
            (keys, _) => keys.are_within(bounds),
        }
    }
}

/// Decodes the steps of `command`. Returns an empty list if it is not a transaction.
pub(crate) fn steps_of<'a>(command: &Command<'a>) -> DecodedSteps<'a> {
    match command {
        Command::Transaction { steps, .. } | Command::Exec { steps, .. } | Command::Atomic { steps, .. } => {
            let mut decoded = Vec::with_capacity(steps.len());
            for step in steps {
                decoded.push(step.decode()?);
            }
            Ok(decoded)
        }
        _ => Ok(Vec::new()),
    }
}
