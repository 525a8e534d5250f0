//! The parts of command handlers that the data types share: building a request, and parsing common arguments.

use super::call::{Call, Outcome, SYNTAX, Work};
use crate::dispatch::blocking::BlockingCommand;
use crate::limits::{OPERATION_KEYS_MAX, SCAN_COUNT_DEFAULT, WAITED_KEYS_MAX};
use crate::protocol::reply::Refused;
use crate::protocol::shape::Shape;
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_kv::program::DecodedStep;
use flotilla_kv::{Command, Effect, Query, Slice, Typed, TypedOperation};
use flotilla_router::service::Request;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// The way in which a blocking command waits while its operation answers `Nil` or `NilArray`.
pub(crate) struct Wait {
    /// The number of the command's first keys whose changes can end the wait.
    pub(crate) keys: usize,
    /// The time after which the command replies with a null array, or `None` to wait without a limit.
    pub(crate) timeout: Option<Duration>,
}

/// The options of HSCAN, SSCAN and ZSCAN.
pub(crate) struct ScanOptions<'a> {
    pub(crate) cursor: u64,
    pub(crate) pattern: Option<Slice<'a>>,
    pub(crate) count: u64,
    /// Whether HSCAN has the option NOVALUES.
    pub(crate) omits_values: bool,
}

impl<'a> Call<'a> {
    /// Runs `operation` on the keys of the command, wherever they are. Its answer is the reply.
    pub(crate) fn operate<'o>(&self, operation: impl Into<TypedOperation<'o>>) -> Outcome {
        self.operate_as(operation.into(), Shape::Plain)
    }

    /// Runs `operation` as `operate` does. `shape` says how to convert the answer into the Redis reply.
    pub(crate) fn operate_as(&self, operation: TypedOperation<'_>, shape: Shape) -> Outcome {
        match self.executor {
            Some(executor) => self.execute_with(executor, &self.typed_request(operation)?, &shape),
            None => match self.typed_request(operation)? {
                DecodedStep::Read(query) if self.read_directly(&query, &shape).is_some() => Ok(None),
                request => Ok(Some(Work::One(self.part_of(request)?, shape))),
            },
        }
    }

    /// Runs `operation` as `operate` does, and repeats it as `wait` says. Inside a transaction or a script, it runs
    /// only once.
    pub(crate) fn blocking<'o>(
        &self,
        operation: impl Into<TypedOperation<'o>>,
        shape: Shape,
        wait: Wait,
    ) -> Outcome {
        // Only tests and fuzz targets run a session without a runtime.
        if self.is_queued || Handle::try_current().is_err() {
            return self.operate_as(operation.into(), shape);
        }
        let part = self.typed_part(operation)?;
        if wait.keys > WAITED_KEYS_MAX {
            return Err(format!("ERR a command can wait for at most {WAITED_KEYS_MAX} keys").into());
        }
        let blocking = BlockingCommand {
            client: self.session.client.clone(),
            waiter: Arc::default(),
            spec: self.spec,
            protocol: self.session.protocol,
            shape,
            request: part.with_timeout(self.node.options.request_timeout),
            keys: wait.keys,
            timeout: wait.timeout,
        };
        blocking.client.facts.lock().waiter = Some(blocking.waiter.clone());
        Ok(Some(Work::Task(blocking.into_task())))
    }

    /// Returns the encoded request that runs `operation` on the keys of the command.
    pub(crate) fn typed_part<'o>(
        &self,
        operation: impl Into<TypedOperation<'o>>,
    ) -> Result<Request, Refused> {
        self.part_of(self.typed_request(operation.into())?)
    }

    /// Encodes a `request` for the keys of the command.
    fn part_of(&self, request: DecodedStep<'_>) -> Result<Request, Refused> {
        let part = match request {
            DecodedStep::Read(query) => self.read_part(&query)?,
            DecodedStep::Write(command) => self.write_part(command)?,
        };
        Ok(self.atomic(part, self.keys()))
    }

    /// Returns the query or the command that runs `operation` on the keys of the command.
    fn typed_request<'r>(&'r self, operation: TypedOperation<'r>) -> Result<DecodedStep<'r>, Refused> {
        let has_atomic_level = self.node.service.allows(ATOMIC_LEVEL);
        let draw = operation.fair_draw(rand::random).filter(|_| has_atomic_level);
        let typed = Typed {
            keys: self.keys().map(Slice).collect(),
            seed: rand::random::<u64>() as u16,
            operation: draw.map_or(operation, TypedOperation::from),
            orders_whole_names: has_atomic_level,
        };
        if typed.keys.len() > OPERATION_KEYS_MAX {
            return Err(
                format!("ERR too many keys: the limit for this command is {OPERATION_KEYS_MAX}").into(),
            );
        }
        Ok(match typed.effect() {
            Effect::Reads => DecodedStep::Read(Query::Typed(typed)),
            Effect::Shrinks | Effect::Grows | Effect::Extends(_) => DecodedStep::Write(Command::Typed(typed)),
        })
    }

    /// Returns `true` if all nodes can store strings in pieces.
    pub(crate) fn allows_pieces(&self) -> bool {
        self.node.service.allows(ATOMIC_LEVEL)
    }

    /// Returns the arguments from index `first` on.
    pub(crate) fn rest(&self, first: usize) -> Vec<Slice<'a>> {
        (first..self.arguments.len()).map(|at| self.slice(at)).collect()
    }

    /// Parses the argument at index `at` as a floating-point number that is not NaN.
    pub(crate) fn double(&self, at: usize) -> Result<f64, Refused> {
        parse_score(self.argument(at)).ok_or("ERR value is not a valid float".into())
    }

    /// Parses the argument at index `at` as a timeout in seconds. Returns `None` for 0, which means no limit.
    pub(crate) fn timeout(&self, at: usize) -> Result<Option<Duration>, Refused> {
        let seconds = parse_double(self.argument(at)).ok_or("ERR timeout is not a float or out of range")?;
        match (seconds * 1000.0).ceil() {
            ms if ms < 0.0 => Err("ERR timeout is negative".into()),
            ms if ms >= i64::MAX as f64 => Err("ERR timeout is out of range".into()),
            ms => Ok((ms > 0.0).then(|| Duration::from_millis(ms as u64))),
        }
    }

    /// Parses the argument at index `at` as a timeout in whole milliseconds.
    pub(crate) fn timeout_ms(&self, at: usize) -> Result<Duration, Refused> {
        match self.integer(at) {
            Err(_) => Err("ERR timeout is not an integer or out of range".into()),
            Ok(..0) => Err("ERR timeout is negative".into()),
            Ok(ms) => Ok(Duration::from_millis(ms.unsigned_abs())),
        }
    }

    /// Parses `key cursor [MATCH pattern] [COUNT count] [NOVALUES]`.
    pub(crate) fn scan_options(&self) -> Result<ScanOptions<'a>, Refused> {
        let mut options = ScanOptions {
            cursor: self.cursor(2)?,
            pattern: None,
            count: SCAN_COUNT_DEFAULT.into(),
            omits_values: false,
        };
        let mut places = 3..self.arguments.len();
        while let Some(at) = places.next() {
            if self.is(at, "count") {
                let count = u64::try_from(self.integer(places.next().ok_or(SYNTAX)?)?).ok();
                options.count = count.filter(|count| *count > 0).ok_or(SYNTAX)?;
            } else if self.is(at, "match") {
                options.pattern = Some(Slice(self.argument(places.next().ok_or(SYNTAX)?)));
            } else if self.is(at, "novalues") {
                if self.spec.name != "hscan" {
                    return Err("ERR NOVALUES option can only be used in HSCAN".into());
                }
                options.omits_values = true;
            } else {
                return Err(SYNTAX.into());
            }
        }
        Ok(options)
    }

    /// Parses the argument at index `at` as the cursor of a scan.
    pub(crate) fn cursor(&self, at: usize) -> Result<u64, Refused> {
        let cursor = str::from_utf8(self.argument(at))
            .ok()
            .and_then(|text| text.parse().ok());
        cursor.ok_or("ERR invalid cursor".into())
    }
}

/// Parses a decimal number or an infinity. Rejects NaN, and a finite number that is too large for a double.
fn parse_double(text: &[u8]) -> Option<f64> {
    let number: f64 = str::from_utf8(text).ok()?.parse().ok()?;
    let is_overflow = number.is_infinite() && text.iter().any(u8::is_ascii_digit);
    (!number.is_nan() && !is_overflow).then_some(number)
}

/// Parses a number as `parse_double` does, but also rejects one that is so small that it would become 0.
pub(crate) fn parse_score(text: &[u8]) -> Option<f64> {
    let mut digits = text.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    parse_double(text).filter(|number| *number != 0.0 || !digits.any(|digit| matches!(digit, b'1'..=b'9')))
}
