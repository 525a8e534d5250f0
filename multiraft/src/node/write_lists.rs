//! Encodes the writes of one call between nodes, and their outcomes. Numbers are big-endian.
//!
//! | item | fields |
//! |---|---|
//! | a write | the group (8 bytes), the limit on its wait in microseconds (4), and the payload with its length (4) |
//! | a reply | a token (8 bytes), which is 0 if no outcome remains, and then the outcomes |
//! | an outcome | the write's position in the call (4 bytes), 0 or 1, and the response or the encoded `Miss` with its length (4) |

use super::Error;
use super::calls::{Attempt, BODY_BYTES_MAX, Miss};
use super::codec::{decode, encode_plain};
use super::framing;
use super::waits::WAIT_MAX;
use crate::types::GroupId;
use bytes::{Buf, BufMut, Bytes};
use std::collections::VecDeque;
use std::time::Duration;

const ANSWERED: u8 = 0;
const MISSED: u8 = 1;

/// A command on its way to the leader of its group.
#[derive(Debug, PartialEq)]
pub(super) struct ForwardedWrite {
    pub(super) group: GroupId,
    /// The longest wait for the leader's machine that the caller accepts.
    pub(super) wait_max: Duration,
    pub(super) payload: Bytes,
}

impl ForwardedWrite {
    pub(super) fn encode(&self, list: &mut Vec<u8>) {
        list.put_u64(self.group.0);
        list.put_u32(self.wait_max.min(WAIT_MAX).as_micros() as u32);
        framing::push(list, &self.payload);
    }

    /// Returns the writes in `list`, or `None` if it is malformed.
    pub(super) fn decode_all(list: &Bytes) -> Option<Vec<ForwardedWrite>> {
        let mut rest = &list[..];
        let mut writes = Vec::new();
        while !rest.is_empty() {
            writes.push(ForwardedWrite {
                group: GroupId(rest.try_get_u64().ok()?),
                wait_max: Duration::from_micros(rest.try_get_u32().ok()?.into()),
                payload: list.slice_ref(framing::take(&mut rest)?),
            });
        }
        Some(writes)
    }
}

/// The outcomes of some writes of a call, each with its position in that call.
#[derive(Debug)]
pub(super) struct Outcomes {
    pub(super) outcomes: Vec<(u32, Attempt)>,
    /// The token for the remaining outcomes, if there are any.
    pub(super) token: Option<u64>,
}

impl Outcomes {
    /// Returns a reply without a token, which takes as many of the `ready` outcomes as fit, and at least one. It
    /// may exceed `BODY_BYTES_MAX` by the few bytes of its own fields.
    pub(super) fn encode(ready: &mut VecDeque<(u32, Attempt)>) -> Vec<u8> {
        let mut reply = vec![0; 8];
        let size = |outcome: &Attempt| outcome.as_ref().map_or(0, Bytes::len);
        while let Some((position, outcome)) = ready.pop_front_if(|(_, outcome)| {
            reply.len() == 8 || reply.len() + size(outcome) <= BODY_BYTES_MAX / 2
        }) {
            reply.put_u32(position);
            match outcome {
                Ok(response) if response.len() <= BODY_BYTES_MAX => {
                    reply.put_u8(ANSWERED);
                    framing::push(&mut reply, &response);
                }
                other => {
                    reply.put_u8(MISSED);
                    let miss = other.err().unwrap_or(Miss::Failed(Error::Unknown));
                    framing::push(&mut reply, &encode_plain(&miss));
                }
            }
        }
        reply
    }

    /// Puts `token` into an encoded `reply`.
    pub(super) fn set_token(reply: &mut [u8], token: u64) {
        reply[..8].copy_from_slice(&token.to_be_bytes());
    }

    /// Returns `None` if `reply` is malformed.
    pub(super) fn decode(reply: &Bytes) -> Option<Outcomes> {
        let mut rest = &reply[..];
        let token = Some(rest.try_get_u64().ok()?).filter(|token| *token != 0);
        let mut outcomes = Vec::new();
        while !rest.is_empty() {
            let position = rest.try_get_u32().ok()?;
            let outcome = match (rest.try_get_u8().ok()?, framing::take(&mut rest)?) {
                (ANSWERED, response) => Ok(reply.slice_ref(response)),
                (MISSED, miss) => Err(decode(miss).unwrap_or(Miss::Failed(Error::Unknown))),
                _ => return None,
            };
            outcomes.push((position, outcome));
        }
        Some(Outcomes { outcomes, token })
    }
}
