//! An openraft network over TCP, which sends append requests without waiting for earlier responses.
//!
//! openraft creates separate links for replication and for heartbeats, and each keeps its connection. The sockets
//! are polled in openraft's own tasks. If there are several groups, their links are channels of one connection to
//! each member instead. Requests have no timeout, because the supervisor ends a run that hangs.

use crate::multiplexer::Multiplexer;
use crate::wire::{Connection, MESSAGES_PER_WRITE, Request};
use bench_driver::Totals;
use bench_openraft::Types;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{AnyError, EmptyNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use serde::de::DeserializeOwned;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;

/// The number of requests in flight at which a link stops sending. Their responses fit into the socket's buffers,
/// so the two ends never both wait to write.
const IN_FLIGHT_MAX: usize = 1024;

type RpcResult<T> = Result<T, RPCError<Types>>;

/// The way to one member's process.
pub struct Peer {
    address: SocketAddr,
    /// The connection that all groups share, or `None` if each link has its own.
    shared: Option<OnceCell<Arc<Multiplexer>>>,
}

impl Peer {
    pub fn new(address: SocketAddr, is_shared: bool) -> Peer {
        let shared = is_shared.then(OnceCell::new);
        Peer { address, shared }
    }

    async fn connect(&self) -> io::Result<Connection> {
        let Some(shared) = &self.shared else {
            return Connection::new(TcpStream::connect(self.address).await?);
        };
        let start = || async {
            let stream = TcpStream::connect(self.address).await?;
            Multiplexer::start(stream, |_| unreachable!("a server opens no channel"))
        };
        Ok(Connection::on_channel(
            shared.get_or_try_init(start).await?.open(),
        ))
    }
}

/// One group's way to all members.
pub struct Network {
    pub group: usize,
    pub peers: Vec<Arc<Peer>>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> Link {
        Link {
            group: self.group,
            peer: Arc::clone(&self.peers[target as usize]),
            idle: None,
        }
    }
}

/// A client of one member.
pub struct Link {
    group: usize,
    peer: Arc<Peer>,
    /// The connection of the previous stream of appends, if all of its requests succeeded.
    idle: Option<Connection>,
}

impl Link {
    async fn connect(&self, request: Request) -> io::Result<Connection> {
        let mut connection = self.peer.connect().await?;
        connection.writer.push(&self.group);
        connection.writer.push(&request);
        connection.writer.flush().await?;
        Ok(connection)
    }

    /// Sends a vote request or a snapshot on a new connection, and returns the response.
    async fn call<T: DeserializeOwned>(&self, request: Request) -> io::Result<T> {
        self.connect(request).await?.reader.receive().await
    }
}

fn unreachable(error: io::Error) -> Unreachable<Types> {
    Unreachable::new(&AnyError::error(error))
}

/// One stream of append requests. Dropping it before its end closes the connection.
struct Pipeline<'a> {
    link: &'a mut Link,
    connection: Connection,
    requests: BoxStream<'static, Vec<AppendEntriesRequest<Types>>>,
    has_requests: bool,
    in_flight: usize,
}

impl<'a> Pipeline<'a> {
    /// Sends requests until a response arrives, and returns that response. Returns `None` after the last one.
    async fn next_response(&mut self) -> io::Result<Option<StreamAppendResult<Types>>> {
        let Connection { reader, writer } = &mut self.connection;
        loop {
            tokio::select! {
                biased;
                response = reader.receive::<StreamAppendResult<Types>>(), if self.in_flight > 0 => {
                    self.in_flight -= 1;
                    return response.map(Some);
                }
                ready = self.requests.next(), if self.has_requests && self.in_flight < IN_FLIGHT_MAX => {
                    self.has_requests = ready.is_some();
                    for request in ready.unwrap_or_default() {
                        writer.push(&request);
                        self.in_flight += 1;
                    }
                    writer.flush().await?;
                }
                else => return Ok(None),
            }
        }
    }

    /// Returns the stream of responses, which ends after the first rejection or error.
    fn into_responses(self) -> BoxStream<'a, RpcResult<AppendResult<Types>>> {
        let step = |pipeline: Option<Pipeline<'a>>| async move {
            let mut pipeline = pipeline?;
            match pipeline.next_response().await {
                Ok(Some(Ok(matched))) => Some((Ok(Ok(matched)), Some(pipeline))),
                Ok(Some(Err(rejection))) => Some((Ok(Err(rejection.into())), None)),
                Err(error) => Some((Err(RPCError::Unreachable(unreachable(error))), None)),
                Ok(None) => {
                    pipeline.link.idle = Some(pipeline.connection);
                    None
                }
            }
        };
        stream::unfold(Some(self), step).fuse().boxed()
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Totals;

    async fn append_entries(
        &mut self,
        _request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> RpcResult<AppendResult<Types>> {
        unreachable!("only the default `stream_append` calls this method")
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let connection = match self.idle.take() {
                Some(connection) => connection,
                None => self.connect(Request::Appends).await.map_err(unreachable)?,
            };
            let pipeline = Pipeline {
                link: self,
                connection,
                requests: input.ready_chunks(MESSAGES_PER_WRITE).boxed(),
                has_requests: true,
                in_flight: 0,
            };
            Ok(pipeline.into_responses())
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        Ok(self.call(Request::Vote(request)).await.map_err(unreachable)?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Totals>,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let request = Request::Snapshot(vote, snapshot.meta, snapshot.snapshot);
        Ok(self.call(request).await.map_err(unreachable)?)
    }
}
