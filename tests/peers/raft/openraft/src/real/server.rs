//! Passes the requests from TCP connections to this process's member, and sends its responses back.

use crate::wire::{Connection, MESSAGES_PER_WRITE, Reader, Request};
use bench_driver::Totals;
use bench_openraft::{Member, Types};
use futures::stream::{self, BoxStream, StreamExt};
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use openraft::type_config::alias::SnapshotOf;
use std::io;
use tokio::net::{TcpListener, TcpStream};

/// Serves each connection in its own task. An I/O error ends only that connection.
pub async fn listen(listener: TcpListener, raft: Member) {
    loop {
        let (stream, _) = listener.accept().await.expect("the connection is accepted");
        tokio::spawn(serve(stream, raft.clone()));
    }
}

async fn serve(stream: TcpStream, raft: Member) -> io::Result<()> {
    let Connection {
        mut reader,
        mut writer,
    } = Connection::new(stream)?;
    match reader.receive::<Request>().await? {
        Request::Appends => {
            let mut responses = append_all(reader, &raft);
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
