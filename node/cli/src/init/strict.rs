//! `flotilla init --strict`: makes access strict in a cluster whose users have not been edited yet.
//!
//! The command may have died after it founded the cluster, so a repeated one must finish the job. But it must not
//! undo `flotilla access open`. The table's version tells these cases apart, because every edit raises it.

use super::RETRY;
use crate::access_client::{self, edit};
use crate::bulk::interruptible;
use crate::connect::{ConnectArguments, connect};
use flotilla_access::{Applied, Edit};
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use std::time::{Duration, Instant};

/// The time for which the command waits until the joining nodes have the edit.
const JOIN_WAIT: Duration = Duration::from_secs(5);

/// Returns the result of the edit, or `None` if the table had been edited before. Retries for the time of
/// `--timeout`, because the other nodes may still be joining.
pub(super) async fn ensure(connection: &ConnectArguments) -> Result<Option<Applied>, Failure> {
    let hint = "the cluster exists, so repeat the command";
    interruptible("--strict", hint, retry(connection)).await
}

async fn retry(connection: &ConnectArguments) -> Result<Option<Applied>, Failure> {
    let deadline = Instant::now() + connection.timeout;
    loop {
        match attempt(connection).await {
            Err(failure) if is_temporary(&failure) && Instant::now() < deadline => {}
            Err(mut failure) => {
                failure.message = format!("the cluster exists, but --strict failed: {}", failure.message);
                let cause = failure.hint.take().map(|hint| hint + "; ").unwrap_or_default();
                return Err(failure.hint(cause + "then run `flotilla access strict`"));
            }
            done => return done,
        }
        // pace: The cluster is still forming, so wait before trying again.
        tokio::time::sleep(RETRY).await;
    }
}

/// Returns `true` if a later attempt can succeed. Nodes exchange their versions when they connect, so the
/// edit is rejected as unsupported until the node has had a link to every node that has joined.
fn is_temporary(failure: &Failure) -> bool {
    failure.code.is_retryable() || access_client::is_outdated(failure)
}

async fn attempt(connection: &ConnectArguments) -> Result<Option<Applied>, Failure> {
    let read = async {
        let client = connect(connection).await?;
        Ok::<_, Failure>((access_client::table(&client).await?, client))
    };
    match read.await {
        // Only an edit can have taken the role of admin from this certificate.
        Err(failure) if failure.code == Code::Denied => Ok(None),
        Err(failure) => Err(failure),
        Ok((copy, _)) if copy.table.version > 0 => Ok(None),
        Ok((copy, _)) if !copy.is_current => {
            Err(Failure::new(Code::NotHealthy, "the meta group does not respond"))
        }
        Ok((_, client)) => {
            let mut applied = edit(&client, Edit::Strict).await?;
            await_confirmations(&client, &mut applied).await;
            Ok(Some(applied))
        }
    }
}

/// Waits briefly for the nodes that have not confirmed the edit, because they are usually still joining the new
/// cluster. Removes those that then have it from `applied`.
async fn await_confirmations(client: &Client, applied: &mut Applied) {
    let deadline = Instant::now() + JOIN_WAIT;
    while !applied.unconfirmed.is_empty() && Instant::now() < deadline {
        // pace: A node fetches the users as soon as it has joined.
        tokio::time::sleep(RETRY).await;
        let nodes = access_client::nodes(client).await.unwrap_or_default();
        let version = |node: &u64| Some(nodes.get(node)?.as_ref()?.version);
        applied
            .unconfirmed
            .retain(|node| version(node) < Some(applied.version));
    }
}
