//! Checks admin requests that arrive without a condition, as those of older command lines do. The node checks
//! such a request against its own cluster state and submits it with a condition
//! (`node/placement/src/orders/submit.rs`).

use super::Overview;
use flotilla_access::Actor;
use flotilla_config::exit::Failure;
use flotilla_engine::attribution::attribute;
use flotilla_meta::{Answer, Command, Failed, Refused};
use flotilla_placement::ClusterState;
use flotilla_placement::orders::{AdminError, Baseline, Channel, submit};
use multiraft::Outcome;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The number of clients for which the node remembers the cluster state that it last sent them. A command
/// line sends its request right after it has received that state. The request of a forgotten client is
/// interpreted with the current state.
const CLIENTS_MAX: usize = 1024;

/// The state that a node keeps to check unconditional admin requests.
#[derive(Default)]
pub(crate) struct OrderState {
    /// The baseline of the cluster state that each client last received, oldest first.
    baselines: Mutex<VecDeque<(SocketAddr, Baseline)>>,
}

impl OrderState {
    /// Records that `client` received `cluster_state`.
    pub(super) fn remember(&self, client: SocketAddr, cluster_state: &ClusterState) {
        let mut baselines = self.baselines.lock().unwrap_or_else(PoisonError::into_inner);
        baselines.retain(|(address, _)| *address != client);
        if baselines.len() == CLIENTS_MAX {
            baselines.pop_front();
        }
        baselines.push_back((client, Baseline::of(cluster_state)));
    }

    fn baseline(&self, client: SocketAddr) -> Option<Baseline> {
        let baselines = self.baselines.lock().unwrap_or_else(PoisonError::into_inner);
        let found = baselines.iter().find(|(address, _)| *address == client);
        found.map(|(_, baseline)| baseline.clone())
    }
}

enum SubmitError {
    Refused(Failure),
    Meta(Failed),
}

impl From<AdminError> for SubmitError {
    fn from(error: AdminError) -> SubmitError {
        SubmitError::Refused(error.into())
    }
}

struct NodeChannel {
    overview: Arc<Overview>,
    /// The client that has sent the request.
    actor: Actor,
}

impl Channel for NodeChannel {
    type Error = SubmitError;

    async fn cluster_state(&self) -> Result<ClusterState, SubmitError> {
        let (cluster_state, verdict) = tokio::join!(
            self.overview.gatherer.cluster_state(),
            self.overview.survey(Duration::ZERO, true)
        );
        let facts = Some(Arc::new(verdict.facts.clone()));
        Ok(ClusterState {
            facts,
            ..cluster_state.map_err(SubmitError::Meta)?
        })
    }

    async fn send(&self, command: &Command) -> Result<Answer, SubmitError> {
        self.propose(command).await.map_err(SubmitError::Meta)
    }
}

impl Overview {
    /// Checks and submits `command`. Returns an outcome that older command lines can decode.
    pub(super) async fn check_and_order(self: Arc<Self>, actor: Actor, command: Command) -> Outcome {
        let refused = |why: String| Outcome::Answered(Answer::Refused(Refused::Unfit(why)).encode());
        let channel = NodeChannel {
            overview: self,
            actor,
        };
        match channel.order(&command).await {
            Ok(answer) => Outcome::Answered(answer.encode()),
            Err(SubmitError::Refused(failure)) => refused(failure.to_string()),
            Err(SubmitError::Meta(Failed::Unavailable(refusal))) => Outcome::Refused(refusal),
            Err(SubmitError::Meta(Failed::Unknown | Failed::NotUnderstood)) => Outcome::Unknown,
            Err(SubmitError::Meta(why)) => refused(why.to_string()),
        }
    }
}

impl NodeChannel {
    /// Sends `command` to the meta group in the name of the client's user.
    async fn propose(&self, command: &Command) -> Result<Answer, Failed> {
        let command = attribute(command.clone(), &self.actor.user);
        self.overview.meta.order(&command).await
    }

    async fn order(&self, command: &Command) -> Result<Answer, SubmitError> {
        let baseline = match self.overview.orders.baseline(self.actor.address) {
            Some(baseline) => baseline,
            None => Baseline::of(
                &self
                    .overview
                    .gatherer
                    .cluster_state()
                    .await
                    .map_err(SubmitError::Meta)?,
            ),
        };
        match baseline.order_of(command) {
            Some(order) => Ok(submit(self, &order)
                .await?
                .operation
                .map_or(Answer::Done, Answer::Begun)),
            None => self.propose(command).await.map_err(SubmitError::Meta),
        }
    }
}
