//! Sends the requests about access control, and reports the result of an edit.
//!
//! `flotilla user`, `flotilla access` and `flotilla cert revoke` use this module.

use super::bulk::interruption;
use super::connect::{denied, failure, unhealthy};
use super::layout::Layout;
use super::output::{self, Format};
use super::wait::poll;
use flotilla_access::protocol::{Identity, NodeAccess, Request, Response, TableCopy};
use flotilla_access::{Applied, Edit, EditError, EditErrorKind, Right, random_bytes};
use flotilla_client::internal::protocol::DENIED;
use flotilla_client::{Client, Error, Reason};
use flotilla_config::exit::{Code, Failure};
use flotilla_placement::words::named;
use flotilla_server::admin::documents::not_understood;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of requests with which a command tries to get the hashes of the passwords.
const READ_ATTEMPTS: usize = 3;
/// The interval and the timeout of the wait for the refusal of a node's certificate.
const REFUSAL_INTERVAL: Duration = Duration::from_millis(50);
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Returns the identity that the client's certificate gives it.
pub(super) async fn identity(client: &Client) -> Result<Identity, Failure> {
    match ask(client, &Request::WhoAmI).await? {
        Response::Identity(identity) => Ok(identity),
        _ => Err(not_understood()),
    }
}

/// Returns the connected node's copy of the table.
pub(super) async fn table(client: &Client) -> Result<TableCopy, Failure> {
    match ask(client, &Request::Read).await? {
        Response::Table(copy) => Ok(copy),
        _ => Err(not_understood()),
    }
}

/// Returns a copy of the table with the hashes of the passwords, which the caller needs in order to `action`. The
/// client must have `right`.
pub(super) async fn table_with_hashes(
    client: &Client,
    right: Right,
    action: &str,
) -> Result<TableCopy, Failure> {
    let identity = identity(client).await?;
    if !identity.role.is_some_and(|role| role.has(right)) {
        let name = identity.user.unwrap_or(identity.certificate);
        let roles = right.roles();
        return Err(denied(format!(
            "{DENIED}: the user {name} needs the role {roles} to {action}"
        )));
    }
    // A node also withholds the hashes if the table changed during the request.
    for _ in 0..READ_ATTEMPTS {
        let copy = table(client).await?;
        if copy.has_hashes {
            return Ok(copy);
        }
    }
    let failure = unhealthy("the connected node cannot confirm that its users are up to date");
    Err(failure.hint("try again, or run `flotilla status` to see what is wrong"))
}

/// Returns the state of each node, or `None` for a node that does not respond.
pub(super) async fn nodes(client: &Client) -> Result<BTreeMap<u64, Option<NodeAccess>>, Failure> {
    match ask(client, &Request::Nodes).await? {
        Response::Nodes(nodes) => Ok(nodes),
        _ => Err(not_understood()),
    }
}

/// Waits briefly until the cluster refuses the certificate of `node`, which has left. Nodes of 0.1.4 never do.
pub(super) async fn await_refusal(client: &Client, node: u64) {
    // The nodes change the table when they next poll the list of nodes.
    let is_pending = |copy: TableCopy| !copy.table.left.contains(&node);
    let look = async || Ok((!table(client).await.is_ok_and(is_pending)).then_some(()));
    // The node has left in any case.
    let _ = tokio::time::timeout(REFUSAL_TIMEOUT, poll(REFUSAL_INTERVAL, None, look)).await;
}

/// Prints a warning if the meta group has not confirmed that `copy` is the newest version.
pub(super) fn warn_if_stale(copy: &TableCopy) {
    if !copy.is_current {
        output::remark("warning: the meta group does not respond, so the latest changes may be missing");
    }
}

async fn ask(client: &Client, request: &Request) -> Result<Response, Failure> {
    let response = client.inquire(&request.encode()).await.map_err(failure)?;
    match Response::decode(&response).map_err(|_| not_understood())? {
        Response::TableMissing => {
            let message = "the connected node has no copy of the users, and the meta group does not respond";
            Err(unhealthy(message))
        }
        response => Ok(response),
    }
}

/// Applies `edit`, and returns when the reachable nodes use the new table. If the outcome is unknown, it repeats
/// the request once. [`may_have_applied`] tells such a failure from one that changed nothing.
pub(super) async fn edit(client: &Client, edit: Edit) -> Result<Applied, Failure> {
    let id = u64::from_le_bytes(random_bytes());
    let may_split = matches!(edit, Edit::SetTenants(_));
    let request = Request::Edit { id, edit }.encode();
    let attempts = async {
        match attempt(client, &request).await {
            // A busy range can take longer to split than a request may last, and the next request finds the split done.
            Err(first) if may_split && first.code == Code::NotHealthy => attempt(client, &request).await,
            // Only a success settles the outcome, because the first request may still be in a log.
            Err(first) if may_have_applied(&first) => attempt(client, &request).await.map_err(|_| first),
            outcome => outcome,
        }
    };
    tokio::select! {
        // The handlers must be installed before the request is sent.
        biased;
        () = interruption() => Err(unknown(Code::Interrupted, "the command was interrupted")),
        outcome = attempts => outcome,
    }
}

/// Returns `true` if the edit that ended with `failure` may have taken effect, or may still do so.
pub(super) fn may_have_applied(failure: &Failure) -> bool {
    matches!(failure.code, Code::TimedOut | Code::Interrupted)
}

async fn attempt(client: &Client, request: &[u8]) -> Result<Applied, Failure> {
    match client
        .inquire(request)
        .await
        .map(|bytes| Response::decode(&bytes))
    {
        Ok(Ok(Response::Edited(outcome))) => outcome.map_err(edit_failure),
        Ok(_) => Err(unknown(Code::TimedOut, &not_understood().message)),
        Err(error @ (Error::BadRequest(_) | Error::Denied(_) | Error::Unsupported(_))) => Err(failure(error)),
        Err(error @ (Error::Refused(Reason::NoCluster) | Error::ValueTooLarge(_))) => Err(failure(error)),
        // The client treats an inquiry as a read, so its other errors do not prove that nothing was changed.
        Err(error) => Err(unknown(Code::TimedOut, &error.to_string())),
    }
}

fn unknown(code: Code, why: &str) -> Failure {
    Failure::new(code, format!("the change may or may not have taken effect: {why}"))
        .hint("when `flotilla status` shows a healthy cluster, check with `flotilla user ls` or `flotilla access status`")
}

/// Converts the rejection of an edit into a failure with the matching exit code.
fn edit_failure(EditError { kind, message }: EditError) -> Failure {
    let code = match kind {
        EditErrorKind::Invalid => Code::Usage,
        EditErrorKind::NotFound => Code::NotFound,
        EditErrorKind::Conflict => Code::Conflict,
        EditErrorKind::Denied => return denied(message),
        EditErrorKind::Unavailable => {
            let hint = "nothing was changed; run `flotilla status` to see what is wrong";
            return Failure::new(Code::NotHealthy, message).hint(hint);
        }
        EditErrorKind::Unknown => return unknown(Code::TimedOut, &message),
    };
    Failure::new(code, message).hint("nothing was changed")
}

/// Returns the result of an edit, with the additional fields of the object `details`.
pub(super) fn change_item(applied: &Applied, mut details: Value) -> Value {
    details["changed"] = json!(applied.count > 0);
    details["version"] = json!(applied.version);
    details["unconfirmed"] = json!(applied.unconfirmed);
    details
}

/// Prints the [`change_item`] of an edit. Then warns about the nodes that have not confirmed it.
pub(super) fn report(applied: &Applied, details: Value, layout: Layout, format: Format) {
    format.print("AccessChangeList", change_item(applied, details), layout);
    if format != Format::Json {
        warn_of_unconfirmed(applied);
    }
}

/// Returns the result of an edit that was not sent, so that the table still has its `version`.
pub(super) fn unchanged(version: u64) -> Applied {
    Applied {
        version,
        ..Applied::default()
    }
}

/// Prints a warning that names the nodes that have not confirmed an edit, if there are any.
pub(super) fn warn_of_unconfirmed(applied: &Applied) {
    if !applied.unconfirmed.is_empty() {
        output::remark(&format!(
            "warning: the change is stored, but {} did not confirm it; a node applies it as soon as it reaches \
             the others, and `flotilla access status` shows when",
            named("node", &applied.unconfirmed)
        ));
    }
}
