//! Passes the requests from TCP connections to this process's members, and sends their responses back.

use crate::multiplexer::Multiplexer;
use crate::wire::{Connection, MESSAGES_PER_WRITE, Reader, Request};
use bench_driver::Totals;
use bench_openraft::{Member, Types};
use futures::stream::{self, BoxStream, StreamExt};
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use openraft::type_config::alias::SnapshotOf;
use std::io;
use std::sync::Arc;
use tokio::net::TcpListener;

/// Serves each connection or channel in its own task, which an I/O error ends. `members` has one for each group.
pub async fn listen(listener: TcpListener, members: Arc<[Member]>, is_shared: bool) {
    loop {
        let (stream, _) = listener.accept().await.expect("the connection is accepted");
        let members = Arc::clone(&members);
        let spawn = move |connection| drop(tokio::spawn(serve(connection, Arc::clone(&members))));
        if is_shared {
            let accept = move |channel| spawn(Connection::on_channel(channel));
            Multiplexer::start(stream, accept).expect("the socket accepts its options");
        } else {
            spawn(Connection::new(stream).expect("the socket accepts its options"));
        }
    }
}

async fn serve(connection: Connection, members: Arc<[Member]>) -> io::Result<()> {
    let Connection {
        mut reader,
        mut writer,
    } = connection;
    let raft = &members[reader.receive::<usize>().await?];
    match reader.receive::<Request>().await? {
        Request::Appends => {
            let mut responses = append_all(reader, raft);
            while let Some(ready) = responses.next().await {
                ready.iter().for_each(|response| writer.push(response));
                writer.flush().await?;
            }
        }
        Request::Vote(request) => writer.push(&raft.vote(request).await.expect("the member runs")),
        Request::Snapshot(vote, meta, snapshot) => {
            eprintln!("a follower fell behind, and receives a snapshot");
            let install = raft.install_full_snapshot(vote, SnapshotOf::<Types, Totals> { meta, snapshot });
            writer.push(&install.await.expect("the member runs"));
        }
    }
    writer.flush().await
}

/// Submits each append request as it arrives, and returns the responses in batches. A rejection ends the stream.
fn append_all(reader: Reader, raft: &Member) -> BoxStream<'static, Vec<StreamAppendResult<Types>>> {
    let requests = stream::unfold(reader, |mut reader| async move {
        let request: AppendEntriesRequest<Types> = reader.receive().await.ok()?;
        Some((request, reader))
    });
    let results = raft.stream_append(requests);
    let responses = results.map(|result| result.expect("the member runs").map_err(Into::into));
    responses.ready_chunks(MESSAGES_PER_WRITE).boxed()
}
