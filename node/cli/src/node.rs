//! The commands that change a node's membership or labels: `flotilla node drain`, `undrain`, `decommission`,
//! `replace` and `label`.

use super::admin_request::{self, RequestArguments, WaitArguments};
use super::confirm;
use super::connect::with_client;
use super::inquire::source;
use super::node_name::NodeName;
use super::output::Format;
use super::wait::show_change;
use clap::{Args, Subcommand};
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::values;
use flotilla_meta::{NodeState, OperationKind};
use flotilla_placement::admin::{AdminRequest, NodeAction, format_duration, weigh};
use flotilla_placement::words::named;
use flotilla_placement::{ClusterState, Health, plan};
use std::collections::BTreeMap;
use std::time::Duration;

/// The interval at which `--wait` polls for progress.
const LOOK: Duration = Duration::from_secs(1);

const NO_RETURN: &str = "A replaced node can never rejoin";

#[derive(Debug, Subcommand)]
pub(super) enum NodeAdminCommand {
    /// Transfer all leadership away from a node so that it can be stopped for maintenance.
    Drain {
        /// Announce maintenance of this duration.
        ///
        /// The cluster does not replace the node during that time, and ends the drain afterwards.
        #[arg(long = "for", value_name = "DURATION", value_parser = values::some_time)]
        maintenance: Option<Duration>,
        #[command(flatten)]
        arguments: WaitingArguments,
    },
    /// End a node's drain and maintenance, so that it can lead ranges again.
    Undrain(NodeArguments),
    /// Move all replicas off a node, and remove it from the cluster permanently.
    Decommission {
        /// Cancel the decommissioning and the moves off the node, and keep the node.
        #[arg(long, conflicts_with = "wait")]
        cancel: bool,
        #[command(flatten)]
        arguments: WaitingArguments,
    },
    /// Permanently remove a node that is down, without waiting until it counts as lost.
    ///
    /// The cluster recreates the node's replicas on other nodes. A replaced node can never rejoin.
    Replace {
        /// Do not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        arguments: WaitingArguments,
    },
    /// Set or remove labels of a node.
    ///
    /// These labels override the labels in the node's configuration.
    Label {
        #[command(flatten)]
        arguments: NodeArguments,
        /// Labels to set (`NAME=VALUE`) or remove (`NAME-`).
        #[arg(required = true, value_name = "NAME=VALUE|NAME-", value_parser = labels, help_heading = None::<&'static str>)]
        labels: Vec<Labels>,
    },
}

#[derive(Debug, Args)]
pub(super) struct NodeArguments {
    /// The ID or the host name of the node, as shown by `flotilla node ls`.
    #[arg(value_name = "ID")]
    node: NodeName,
    #[command(flatten)]
    request: RequestArguments,
}

impl NodeArguments {
    fn id(&self) -> Result<u64, Failure> {
        self.node.resolve(&self.request.connection)
    }
}

#[derive(Debug, Args)]
pub(super) struct WaitingArguments {
    #[command(flatten)]
    node: NodeArguments,
    #[command(flatten)]
    wait: WaitArguments,
}

/// Changes to a node's labels, by label name. A value of `None` removes the label.
pub(super) type Labels = BTreeMap<String, Option<String>>;

/// Parses label changes, such as `zone=a`, `zone=a,rack=7`, or `zone-` to remove a label.
pub(super) fn labels(text: &str) -> Result<Labels, String> {
    match text.strip_suffix('-') {
        Some(name) if !name.is_empty() && !name.contains('=') => {
            Ok(BTreeMap::from([(name.to_owned(), None)]))
        }
        _ => {
            let labels = values::labels(text)?.into_iter();
            Ok(labels.map(|(name, value)| (name, Some(value))).collect())
        }
    }
}

pub(super) fn run(command: &NodeAdminCommand, output: Format) -> Result<(), Failure> {
    let (arguments, action) = match command {
        NodeAdminCommand::Undrain(of) => return at_once(of, NodeAction::Undrain, output),
        NodeAdminCommand::Decommission {
            cancel: true,
            arguments,
        } => return at_once(&arguments.node, NodeAction::Stay, output),
        NodeAdminCommand::Label { arguments, labels } => {
            let request = AdminRequest::Label {
                node: arguments.id()?,
                labels: labels.iter().flat_map(Labels::clone).collect(),
            };
            return admin_request::run(&request, &arguments.request, output);
        }
        NodeAdminCommand::Drain { arguments, .. } => (arguments, NodeAction::Drain),
        NodeAdminCommand::Decommission { arguments, .. } => (arguments, NodeAction::Decommission),
        NodeAdminCommand::Replace { arguments, .. } => (arguments, NodeAction::Replace),
    };
    let node = arguments.node.id()?;
    let request = match *command {
        NodeAdminCommand::Drain {
            maintenance: Some(duration),
            ..
        } => AdminRequest::Maintain { node, duration },
        _ => AdminRequest::Node { node, action },
    };
    let connection = &arguments.node.request.connection;
    if matches!(command, NodeAdminCommand::Replace { yes: false, .. }) && !arguments.node.request.dry_run {
        let cluster_state = with_client(connection, async |client| source(client).cluster_state().await)?;
        let warning = replace_warning(&cluster_state, node)?;
        let warning = warning.as_deref().unwrap_or(NO_RETURN);
        confirm::yes_or_no(
            warning,
            &format!("Replace node {node}?"),
            &format!("replacing node {node}"),
        )?;
    }
    with_client(connection, async |client| {
        begin(client, arguments, node, (&request, action), output).await
    })
}

/// Returns a warning if `node replace` would remove a node that does not count as lost yet.
///
/// Fails if the node is unknown or up, so that the user is not asked to confirm a request that is rejected.
fn replace_warning(cluster_state: &ClusterState, id: u64) -> Result<Option<String>, Failure> {
    let known = cluster_state.nodes.get(&id).map(|node| (node.state, node.health));
    if matches!(known, None | Some((_, Health::Live))) {
        let node = id;
        let action = NodeAction::Replace;
        weigh(cluster_state, &AdminRequest::Node { node, action })?;
    }
    // Warn even if this cluster state would reject the request, because the request is checked again later and
    // may then be accepted.
    Ok(match known {
        Some((NodeState::Expected, Health::Silent(_))) => Some(format!(
            "node {id} has not joined yet, and may just be starting. {NO_RETURN}"
        )),
        Some((state, Health::Silent(seconds))) if state.serves() => Some(format!(
            "node {id} was seen only {} ago, and may just be restarting. {NO_RETURN}",
            format_duration(Duration::from_secs(seconds))
        )),
        _ => None,
    })
}

fn at_once(arguments: &NodeArguments, action: NodeAction, output: Format) -> Result<(), Failure> {
    let node = arguments.id()?;
    admin_request::run(&AdminRequest::Node { node, action }, &arguments.request, output)
}

async fn begin(
    client: &Client,
    arguments: &WaitingArguments,
    node: u64,
    (request, action): (&AdminRequest, NodeAction),
    output: Format,
) -> Result<(), Failure> {
    let wait = &arguments.wait;
    let given = admin_request::submit_request(client, request, arguments.node.request.dry_run).await?;
    given.show(wait.is_asked(), output);
    if !wait.is_asked() {
        return Ok(());
    }
    let mut shown = None;
    let look = async || {
        let cluster_state = source(client).cluster_state().await?;
        let short = cluster_state
            .running
            .iter()
            .find_map(|operation| operation.space_remark());
        let left = left(&cluster_state, node, action)?.map(|left| match short {
            Some(short) if action != NodeAction::Drain => format!("{left}; {short}"),
            _ => left,
        });
        show_change(&mut shown, left, output);
        Ok(shown.is_none().then_some(()))
    };
    // Another node may have failed since the drain was accepted, so this one may be needed for a majority again.
    let drained = format!("leads no ranges; run `flotilla node safe-to-stop {node}` before you stop it");
    let (what, outcome) = match action {
        NodeAction::Drain => ("draining", drained.as_str()),
        NodeAction::Replace => (
            "removing",
            "has left the cluster, and its ID cannot be used again",
        ),
        _ => ("removing", "has left the cluster and can be shut down"),
    };
    let continues = format!("{what} node {node} has not finished yet, and continues in the background");
    wait.until(LOOK, look)
        .await?
        .map_err(|end| end.failure(&continues).hint(unfinished_hint(node, action)))?;
    if action != NodeAction::Drain {
        super::access_client::await_refusal(client, node).await;
    }
    given.show_end(format!("node {node} {outcome}"), output);
    Ok(())
}

/// Returns the hint to print if `--wait` times out or is interrupted before the action is complete.
fn unfinished_hint(node: u64, action: NodeAction) -> String {
    let explain = format!("`flotilla node explain {node}` shows what is left to do");
    match action {
        NodeAction::Drain => format!("`flotilla node undrain {node}` ends the drain"),
        // The node is lost, so cancelling would only stop the repair of its ranges.
        NodeAction::Replace => format!("{explain}; `flotilla node replace {node} --wait` waits again"),
        _ => format!("{explain}; `flotilla node decommission {node} --cancel` keeps the node"),
    }
}

/// Describes the leaderships and replicas that the node must still give up for `action`. Returns `None` if
/// the action is complete, and an error if the node is no longer in the state that the action set.
fn left(cluster_state: &ClusterState, id: u64, action: NodeAction) -> Result<Option<String>, Failure> {
    // Count leadership transfers to the node that are in flight, because the current leader may not know
    // about the drain yet.
    let is_coming = |range: u64| {
        let mut planned = cluster_state.running.iter().map(|operation| &operation.planned);
        planned.any(|it| (it.kind, it.group.0, it.node.0) == (OperationKind::TransferLeader, range, id))
    };
    let mut led = Vec::new();
    let mut held = Vec::new();
    for (&number, range) in &cluster_state.ranges {
        if range.leader == Some(id) || is_coming(number) {
            led.push(number);
        }
        if range.homes.contains(&id) {
            held.push(number);
        }
    }
    match (action, cluster_state.nodes.get(&id).map(|node| node.state)) {
        (NodeAction::Drain, Some(NodeState::Draining)) if led.is_empty() => Ok(None),
        (NodeAction::Drain, Some(NodeState::Draining)) => {
            Ok(Some(format!("node {id} leads {}", named("range", &led))))
        }
        (NodeAction::Decommission | NodeAction::Replace, Some(NodeState::Left)) => Ok(None),
        (NodeAction::Decommission | NodeAction::Replace, Some(NodeState::Leaving)) => {
            Ok(Some(left_of_leaving(cluster_state, id, &led, &held)))
        }
        _ => {
            let why = format!(
                "another command changed the state of node {id}, or its announced maintenance has expired"
            );
            Err(Failure::new(Code::Conflict, why)
                .hint("run `flotilla meta status` to see the latest decisions"))
        }
    }
}

fn left_of_leaving(cluster_state: &ClusterState, id: u64, led: &[u64], held: &[u64]) -> String {
    if held.is_empty() {
        return format!("node {id} has no replicas, and is about to leave");
    }
    let leads = match led {
        [] => String::new(),
        led => format!("leads {}, and ", named("range", led)),
    };
    let mut text = format!(
        "node {id} {leads}has {} of {}",
        if held.len() == 1 { "a replica" } else { "replicas" },
        named("range", held)
    );
    for blocked in plan(cluster_state)
        .blocked
        .iter()
        .filter(|blocked| held.contains(&blocked.range))
    {
        text.push_str(&format!(
            "\n  range {} is blocked: {}",
            blocked.range, blocked.why
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_placement::testing::cluster;

    #[test]
    fn waiting_reports_the_remaining_work_until_none_is_left() {
        let mut cluster_state = cluster(4, 3);
        let state =
            |cluster_state: &mut ClusterState, state| cluster_state.nodes.get_mut(&2).unwrap().state = state;
        assert_eq!(
            left(&cluster_state, 2, NodeAction::Drain).unwrap_err().code,
            Code::Conflict,
            "it was undrained"
        );
        state(&mut cluster_state, NodeState::Draining);
        cluster_state.ranges.get_mut(&3).unwrap().leader = Some(2);
        let text = |cluster_state: &ClusterState, action| left(cluster_state, 2, action).unwrap();
        assert_eq!(
            text(&cluster_state, NodeAction::Drain).unwrap(),
            "node 2 leads ranges 1 (the meta group), 3, 5"
        );
        state(&mut cluster_state, NodeState::Leaving);
        assert_eq!(
            text(&cluster_state, NodeAction::Decommission).unwrap(),
            "node 2 leads ranges 1 (the meta group), 3, 5, and has replicas of ranges 1 (the meta group), 3, 4, 5"
        );
        cluster_state.ranges.clear();
        assert!(
            text(&cluster_state, NodeAction::Replace)
                .unwrap()
                .contains("about to leave")
        );
        state(&mut cluster_state, NodeState::Left);
        assert_eq!(text(&cluster_state, NodeAction::Decommission), None);
        state(&mut cluster_state, NodeState::Draining);
        assert_eq!(text(&cluster_state, NodeAction::Drain), None);
    }

    #[test]
    fn replace_warns_only_about_a_node_that_does_not_count_as_lost() {
        let mut cluster_state = cluster(4, 3);
        let mut warning = |health| {
            cluster_state.nodes.get_mut(&2).unwrap().health = health;
            replace_warning(&cluster_state, 2)
        };
        assert!(warning(Health::Silent(6)).unwrap().unwrap().contains("6s ago"));
        assert_eq!(warning(Health::Dead).unwrap(), None);
        assert!(warning(Health::Live).is_err(), "the request is not sent");
        assert!(replace_warning(&cluster_state, 9).is_err(), "the node is unknown");
        let node = cluster_state.nodes.get_mut(&2).unwrap();
        node.state = NodeState::Expected;
        node.health = Health::Silent(1);
        assert!(
            replace_warning(&cluster_state, 2)
                .unwrap()
                .unwrap()
                .contains("not joined")
        );
    }

    #[test]
    fn cancelling_is_not_suggested_for_a_lost_node() {
        let hint = unfinished_hint(2, NodeAction::Replace);
        assert!(
            hint.contains("node explain 2") && !hint.contains("--cancel"),
            "{hint}"
        );
        assert!(unfinished_hint(2, NodeAction::Decommission).contains("decommission 2 --cancel"));
    }

    #[test]
    fn a_trailing_minus_removes_a_label() {
        let given = |text| labels(text).map(|labels| labels.into_iter().collect::<Vec<_>>());
        let set = |name: &str, value: &str| (name.to_owned(), Some(value.to_owned()));
        assert_eq!(
            given("zone=a,rack=7-"),
            Ok(vec![set("rack", "7-"), set("zone", "a")])
        );
        assert_eq!(given("zone-"), Ok(vec![("zone".to_owned(), None)]));
        assert!(given("-").is_err() && given("zone").is_err());
    }
}
