//! An openraft network that calls the receiving member directly.
//!
//! By default, nothing is encoded. With `--encode`, the follower receives commands that were encoded and
//! decoded as in `multiraft::node`. Log IDs, votes and responses always remain Rust values.

use bench_driver::Totals;
use bench_openraft::{Member, Types};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{AnyError, EmptyNode, EntryPayload, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use std::sync::{Arc, OnceLock};

/// The members of one group, set once all have started.
pub type Peers = Arc<OnceLock<Vec<Member>>>;

#[derive(Clone)]
pub struct Network {
    pub peers: Peers,
    /// Whether the commands of append requests are encoded and decoded.
    pub encode: bool,
}

/// A connection to one member, implemented as a function call.
pub struct Link {
    peers: Peers,
    target: usize,
    /// The reused buffer for an encoded command, or `None` if commands are not encoded.
    buffer: Option<Vec<u8>>,
}

/// Encodes each command of `request` into `buffer`, and replaces it with the command decoded from those bytes.
fn encode_and_decode(request: &mut AppendEntriesRequest<Types>, buffer: &mut Vec<u8>) {
    for entry in &mut request.entries {
        if let EntryPayload::Normal(command) = &mut entry.payload {
            buffer.clear();
            rmp_serde::encode::write_named(buffer, command).expect("the command can be encoded");
            *command = rmp_serde::from_slice(buffer).expect("the command can be decoded");
        }
    }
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
            peers: Arc::clone(&self.peers),
            target: target as usize,
            buffer: self.encode.then(Vec::new),
        }
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Totals;

    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        if let Some(buffer) = &mut self.buffer {
            encode_and_decode(&mut request, buffer);
        }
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
