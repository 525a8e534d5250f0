//! Keeps this version apart from nodes of 0.1.2 and older, which would skip log entries that they cannot decode.
//!
//! Safety rests on `admission.rs`, which rejects their links. The checks here catch the operator's mistake
//! earlier, while it is still free to undo: before a member converts its data, and before a new node joins.
//! Both look only at nodes that are running, so a cluster that was stopped completely starts with this version.
//!
//! A peer of 0.1.3 may still have a link to a node of 0.1.2 that these checks have missed. It ends that link in the
//! round of heartbeats after this node's first one, and can replicate newer entries over it until then.
//! The old node skips them, so `REJECTION` advises the operator to replace it.

use crate::cluster::addresses::resolve;
use flotilla_client::Tls;
use flotilla_client::protocol::{NodeRow, Status};
use flotilla_config::exit::{Code, Failure};
use std::time::Duration;
use tokio::task::JoinSet;

/// The versions that the older releases report. The binary of 0.1.1 reports 0.1.0.
const OLD_VERSIONS: [&str; 2] = ["0.1.0", "0.1.2"];

/// How long a start waits for a peer's version. Only the first start after an upgrade can wait.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// The reason for rejecting a node of an old release. It follows the node's name. It must not contain
/// `transport_quic::MUST_END`, because one node that was upgraded by mistake would then stop all others.
pub(super) const REJECTION: &str = concat!(
    "runs flotilla 0.1.2 or older, which cannot run beside ",
    env!("CARGO_PKG_VERSION"),
    ". Stop all such nodes, and then start them with ",
    env!("CARGO_PKG_VERSION"),
    ", which opens their data. Nodes of 0.1.2 can instead be upgraded to 0.1.3, one at a time. \
     But if such a node ran while both 0.1.3 and ",
    env!("CARGO_PKG_VERSION"),
    " were running, it may have skipped writes, so replace it instead of upgrading it \
     (see docs/operating/upgrade.md)"
);

const HOW_TO_UPGRADE: &str = "upgrade all nodes to 0.1.3, one at a time and without skipping 0.1.2, or stop \
     all nodes before you start any with this version (see docs/operating/upgrade.md)";

/// Returns the problem if `node` runs a `version` that is too old.
fn problem(node: u64, version: &str) -> Option<String> {
    let own = env!("CARGO_PKG_VERSION");
    OLD_VERSIONS
        .contains(&version)
        .then(|| format!("node {node} runs flotilla 0.1.2 or older, which cannot run beside {own}"))
}

/// Checks the `members` of a cluster that this node is about to join. Returns the reason to wait if a live one
/// runs an old release.
pub(super) fn check_members(members: &[NodeRow]) -> Result<(), String> {
    let mut live = members.iter().filter(|member| member.live);
    match live.find_map(|member| problem(member.id, &member.version)) {
        Some(problem) => Err(format!("{problem}: first {HOW_TO_UPGRADE}")),
        None => Ok(()),
    }
}

/// Asks the nodes at `addresses` for their versions.
///
/// # Errors
///
/// Fails if one of them responds in time, and runs an old release.
pub(crate) async fn check_peers(addresses: Vec<String>, tls: &Tls) -> Result<(), Failure> {
    let mut asked = JoinSet::new();
    for address in addresses {
        asked.spawn(tokio::time::timeout(STATUS_TIMEOUT, status(address, tls.clone())));
    }
    while let Some(response) = asked.join_next().await {
        if let Ok(Ok(Some(status))) = response
            && let Some(problem) = problem(status.node, &status.version)
        {
            let message = format!("{problem}: nothing was changed");
            let hint =
                format!("start this node with its previous release again. Then either {HOW_TO_UPGRADE}");
            return Err(Failure::new(Code::Configuration, message).hint(hint));
        }
    }
    Ok(())
}

/// Returns the status of the node at `address`, or `None` if no member of a cluster responds there.
async fn status(address: String, tls: Tls) -> Option<Status> {
    for endpoint in resolve(&[address]).await.0 {
        if !endpoint.is_closed().await
            && let Ok(client) = endpoint.connect(&tls).await
        {
            return client.status().await.ok();
        }
    }
    None
}
