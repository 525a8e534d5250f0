//! Proposes a batch of entries that are safe to repeat, on the leader. Sessions and imports send such batches.
//!
//! The body of the request is a list of payloads (`framing.rs`). The reply is a list of the responses to the
//! first of them. If any further entry may have taken effect, the list ends with [`IN_DOUBT`].

use super::Error;
use super::calls::{Attempt, BODY_BYTES_MAX, Miss};
use super::framing::{self, LENGTH_BYTES};
use super::shared::Shared;
use crate::host::Failure;
use crate::types::{GroupId, Refusal};
use crate::worker::SHED;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// The last item of a reply that lacks the responses of entries which may have taken effect.
pub(super) const IN_DOUBT: Bytes = Bytes::from_static(&[2]);

impl Shared {
    pub(super) async fn write_batch(&self, group: GroupId, body: &Bytes, wait_max: Duration) -> Attempt {
        let payloads = framing::split(body).filter(|payloads| !payloads.is_empty());
        let payloads = payloads.ok_or_else(|| Error::Encoding("the batch is malformed".to_owned()))?;
        self.use_feature_level(group).await?;
        let mut outcomes = self.propose(group, payloads, wait_max).await?;
        for outcome in &mut outcomes {
            if outcome.as_ref().is_ok_and(|response| *response == SHED) {
                *outcome = Err(Failure::Refused(Refusal::Overloaded));
            }
        }
        reply(outcomes)
    }

    /// Fails unless all nodes can apply the entries of sessions and imports. The first success makes the
    /// cluster refuse older nodes.
    async fn use_feature_level(&self, group: GroupId) -> Result<(), Miss> {
        if self.roster.is_level_in_use() {
            return Ok(());
        }
        // Only the leader decides, because another node may not know all members yet.
        self.leading(group).await?;
        let roster = Arc::clone(&self.roster);
        self.background
            .blocking(move || roster.raise_level())
            .await
            .map_err(Miss::Later)?;
        self.signals.news.notify_one();
        if self.roster.is_level_in_use() {
            Ok(())
        } else {
            Err(self.check_versions().err().map_or(
                Miss::Later("not all nodes are known to run multiraft 0.1.2".to_owned()),
                Miss::Failed,
            ))
        }
    }

    /// Fails if a known node runs a version without sessions and imports.
    pub(super) fn check_versions(&self) -> Result<(), Error> {
        // Shortly after a start, an upgraded node may not have connected yet.
        match self
            .roster
            .outdated()
            .filter(|_| !self.roster.is_level_in_use() && !self.is_starting())
        {
            Some(node) => Err(Error::Unavailable(format!(
                "sessions and imports need multiraft 0.1.2 on all nodes, and {node} was last seen with an older version"
            ))),
            None => Ok(()),
        }
    }
}

/// Builds the reply from the outcomes of a batch's entries.
fn reply(outcomes: Vec<Result<Bytes, Failure>>) -> Attempt {
    let mut list = Vec::new();
    let mut included = 0;
    let room = BODY_BYTES_MAX - 2 * LENGTH_BYTES - IN_DOUBT.len();
    for response in outcomes.iter().map_while(|outcome| outcome.as_ref().ok()) {
        if list.len() + response.len() <= room {
            framing::push(&mut list, response);
        } else if included == 0 {
            framing::push(
                &mut list,
                &super::codec::encode_plain(&Err::<(), _>(Error::Unknown)),
            );
        } else {
            break;
        }
        included += 1;
    }
    let rest = &outcomes[included..];
    // An entry that follows a refused one has no effect, because it is out of order. The exception is a
    // batch that is repeated, and the sender is already in doubt about all of its entries.
    match rest.first() {
        Some(Err(failure)) if included == 0 => return Err((*failure).into()),
        Some(Ok(_) | Err(Failure::Unknown)) => framing::push(&mut list, &IN_DOUBT),
        Some(Err(Failure::Refused(_))) | None => {}
    }
    Ok(list.into())
}
