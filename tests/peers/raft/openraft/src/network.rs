//! An openraft network that calls the receiving member directly. Messages are not encoded.

use crate::{Member, Types};
use bench_driver::Totals;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{AnyError, EmptyNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use std::sync::{Arc, OnceLock};

/// The members of one group, set once all have started.
pub type Peers = Arc<OnceLock<Vec<Member>>>;

#[derive(Clone)]
pub struct Network(pub Peers);

/// A connection to one member, implemented as a function call.
pub struct Link {
    peers: Peers,
    target: usize,
}

fn unreachable(error: &impl std::fmt::Display) -> Unreachable<Types> {
    Unreachable::new(&AnyError::error(error))
}

impl Link {
    fn peer(&self) -> Result<&Member, Unreachable<Types>> {
        let peers = self.peers.get().ok_or_else(|| unreachable(&"not up yet"))?;
        Ok(&peers[self.target])
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> Link {
        Link {
            peers: Arc::clone(&self.0),
            target: target as usize,
        }
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Totals;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let answer = self.peer()?.append_entries(request).await;
        answer.map_err(|error| RPCError::Unreachable(unreachable(&error)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let answer = self.peer()?.vote(request).await;
        answer.map_err(|error| RPCError::Unreachable(unreachable(&error)))
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Totals>,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let answer = self.peer()?.install_full_snapshot(vote, snapshot).await;
        answer.map_err(|error| StreamingError::Unreachable(unreachable(&error)))
    }
}
