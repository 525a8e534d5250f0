//! `flotilla balance`: shows and changes the placement rules, and shows the current balance and the planned
//! moves.

use super::admin_request::{self, RequestArguments};
use super::layout::Part::{Each, Line, Stack, TableOr};
use super::layout::{Column, Layout, left, right};
use super::node::labels;
use super::output::Format;
use super::watch::WatchArguments;
use clap::{Args, Subcommand};
use flotilla_config::exit::Failure;
use flotilla_config::options::values;
use flotilla_placement::admin::{AdminRequest, NodeAction, Rules};
use flotilla_server::admin::documents::Query;
use std::collections::BTreeMap;

const RULES: Layout = &[
    Line("replicas   {replicas}"),
    Line("spread     [{spread?}{spread}|-]"),
    Line("require    [{require?}{require}|-]"),
    Line("balancing  [{paused?}paused; lost replicas are still replaced|on]"),
    Line("merging    only while the cluster has more than {ranges:count range}, and more than 8 per node"),
];

const STATUS: Layout = &[
    Each("", RULES),
    Line("under way  {operations:count operation}"),
    Line("on hold    {hold}"),
    Line(""),
    Stack(&[("nodes", NODES), ("average", NODES)]),
];

/// The columns of a node, and of the average, which has no ID.
const NODES: &[Column] = &[
    right("NODE", "{id}|average"),
    right("REPLICAS", "{id?}{replicas}|{replicas:fixed 1}"),
    right("LEADS", "{id?}{leads}|{leads:fixed 1}"),
    left("REMARKS", "{remarks:list}"),
];

const PLAN: Layout = &[
    Each("assumed", &[Line("assuming: {}")]),
    Line("on hold    {hold}"),
    TableOr("steps", STEPS, &[Line("no operation is planned")]),
    Each("blocked", &[Line("range {range} is blocked: {why}")]),
];

const STEPS: &[Column] = &[
    left("KIND", "{kind}"),
    right("RANGE", "{range}"),
    right("FROM", "{from}"),
    right("NODE", "{node}"),
    left("REASON", "{reason}"),
    left("GIVEN", "{given}").wide(),
];

#[derive(Debug, Subcommand)]
pub(super) enum BalanceCommand {
    /// Show the placement rules, the running operations, and each node's replicas and leaders.
    Status(WatchArguments),
    /// Pause rebalancing. Lost replicas are still replaced.
    Pause(RequestArguments),
    /// Resume rebalancing of replicas and leaders.
    Resume(RequestArguments),
    /// Show or change the placement rules.
    ///
    /// Without options, this prints the current rules. A rule that you do not specify keeps its value.
    Rules(RulesArguments),
    /// Show the next planned moves, and the ranges whose moves are blocked.
    Plan(PlanArguments),
}

#[derive(Debug, Args)]
pub(super) struct RulesArguments {
    /// Set the number of replicas of each range: 1, 3, 5 or 7.
    #[arg(long, value_name = "N")]
    replicas: Option<u8>,
    /// Spread each range's replicas over different values of these labels, the most important label first.
    ///
    /// An empty value removes the rule.
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = label_name)]
    spread: Option<Vec<String>>,
    /// Place replicas only on nodes that have these labels.
    ///
    /// An empty value removes the rule.
    #[arg(long, value_name = "NAME=VALUE,...", num_args = 1.., value_parser = values::labels)]
    require: Option<Vec<BTreeMap<String, String>>>,
    /// Merge small ranges automatically only while the cluster has more than N ranges.
    #[arg(long = "min-ranges", value_name = "N", value_parser = values::positive::<u32>)]
    ranges: Option<u32>,
    #[command(flatten)]
    request: RequestArguments,
}

#[derive(Debug, Args)]
pub(super) struct PlanArguments {
    /// Show the plan as if this action had been requested. Can be repeated.
    ///
    /// The actions are `decommission 3`, `drain 3`, `undrain 3`, `replace 3`, `label 3 zone=a` and
    /// `replicas 5`, where 3 is a node ID. Nothing is changed.
    #[arg(long = "if", value_name = "ORDER", value_parser = parse_hypothesis)]
    supposed: Vec<AdminRequest>,
    #[command(flatten)]
    watch: WatchArguments,
}

fn label_name(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Ok(String::new()),
        name if name.contains('=') => Err(format!(
            "`{name}` is not a label name: give only the name, such as `zone`"
        )),
        // Validate the name against the same limits as the labels of a node.
        name => values::labels(&format!("{name}=?")).map(|_| name.to_owned()),
    }
}

/// Parses the value of `balance plan --if` into the admin request that it describes.
fn parse_hypothesis(text: &str) -> Result<AdminRequest, String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let id = |text: &str| values::count(text, 1, u64::MAX);
    let action = |node: &str, action| id(node).map(|node| AdminRequest::Node { node, action });
    match words[..] {
        ["drain", node] => action(node, NodeAction::Drain),
        ["undrain", node] => action(node, NodeAction::Undrain),
        ["decommission", node] => action(node, NodeAction::Decommission),
        ["replace", node] => action(node, NodeAction::Replace),
        ["label", node, ref given @ ..] if !given.is_empty() => {
            let given: Result<Vec<_>, _> = given.iter().map(|text| labels(text)).collect();
            Ok(AdminRequest::Label {
                node: id(node)?,
                labels: given?.into_iter().flatten().collect(),
            })
        }
        ["replicas", count] => Ok(AdminRequest::Rules(Rules {
            replicas: Some(values::count(count, 1, 7)? as u8),
            ..Rules::default()
        })),
        _ => Err(format!(
            "--if does not support `{text}`: use `decommission 3`, `replace 3`, `drain 3`, `undrain 3`, \
             `label 3 zone=a` or `replicas 5`"
        )),
    }
}

pub(super) fn run(command: &BalanceCommand, output: Format) -> Result<(), Failure> {
    let pause = |is_paused| {
        AdminRequest::Rules(Rules {
            is_paused: Some(is_paused),
            ..Rules::default()
        })
    };
    match command {
        BalanceCommand::Status(watch) => watch.show(&Query::BalanceStatus, &[Each("items", STATUS)], output),
        BalanceCommand::Pause(arguments) => admin_request::run(&pause(true), arguments, output),
        BalanceCommand::Resume(arguments) => admin_request::run(&pause(false), arguments, output),
        BalanceCommand::Rules(arguments) => rules(arguments, output),
        BalanceCommand::Plan(PlanArguments { supposed, watch }) => {
            let assumed = supposed.clone();
            watch.show(&Query::BalancePlan { assumed }, &[Each("items", PLAN)], output)
        }
    }
}

fn rules(arguments: &RulesArguments, output: Format) -> Result<(), Failure> {
    let named = |names: &Vec<String>| names.iter().filter(|name| !name.is_empty()).cloned().collect();
    let rules = Rules {
        replicas: arguments.replicas,
        spread: arguments.spread.as_ref().map(named),
        require: (arguments.require.clone()).map(|labels| labels.into_iter().flatten().collect()),
        is_paused: None,
        ranges: arguments.ranges,
    };
    if rules != Rules::default() {
        return admin_request::run(&AdminRequest::Rules(rules), &arguments.request, output);
    }
    arguments
        .request
        .connection
        .show(&Query::BalanceRules, &[Each("items", RULES)], output)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{golden, rendered};
    use flotilla_meta::{NodeState, OperationKind, Planned};
    use flotilla_placement::Blocked;
    use flotilla_placement::testing::{cluster, put_down};
    use flotilla_server::admin::documents::balance::{planned, status};
    use multiraft::{GroupId, NodeId};

    #[test]
    fn output_matches_the_golden_file() {
        let mut cluster_state = cluster(4, 3);
        put_down(&mut cluster_state, 4);
        cluster_state.nodes.get_mut(&2).unwrap().state = NodeState::Draining;
        cluster_state.nodes.get_mut(&3).unwrap().unfit = "its disk is slow".to_owned();
        let step = |kind, range| Planned {
            kind,
            group: GroupId(range),
            generation: 3,
            node: NodeId(1),
            inputs: "node 4 is silent for 400 s".to_owned(),
            reason: "node 4 is lost".to_owned(),
        };
        let steps = [
            step(OperationKind::MoveReplica { from: NodeId(4) }, 3),
            step(OperationKind::TransferLeader, 2),
        ];
        let blocked = [Blocked {
            range: 4,
            why: "no other node can have it".to_owned(),
        }];
        let mut held = cluster_state.clone();
        held.hold = "only 1 of 4 nodes responded recently, but a majority is required".to_owned();
        let faces = [Format::Table, Format::Wide, Format::Json].map(|output| {
            [
                rendered(&status(&cluster_state), &[Each("items", STATUS)], output, 0),
                rendered(&status(&held), &[Each("items", STATUS)], output, 0),
                rendered(
                    &planned(&cluster_state, &[], &steps, &blocked),
                    &[Each("items", PLAN)],
                    output,
                    0,
                ),
                rendered(&planned(&held, &[], &[], &[]), &[Each("items", PLAN)], output, 0),
            ]
            .join("\n\n")
        });
        golden("balance.txt", &faces.join("\n\n"));
    }

    #[test]
    fn a_hypothetical_change_is_parsed_like_its_admin_command() {
        let node = |node, action| Ok(AdminRequest::Node { node, action });
        assert_eq!(
            parse_hypothesis("decommission 3"),
            node(3, NodeAction::Decommission)
        );
        assert_eq!(parse_hypothesis(" drain  3"), node(3, NodeAction::Drain));
        assert!(
            matches!(parse_hypothesis("label 3 zone=a old-"), Ok(AdminRequest::Label { labels, .. }) if labels.len() == 2)
        );
        for bad in [
            "",
            "decommission",
            "decommission x",
            "label 3",
            "label 3 zone",
            "replicas 300",
            "fly 3",
        ] {
            assert!(parse_hypothesis(bad).is_err(), "{bad}");
        }
    }
}
