"""Ranges and placement: which are in trouble, who leads, what is hot, what changes."""

import figures
import queries as q
from panels import board, column, each_node, graph, stat, steps, table

total = stat("Ranges", (
    "Ranges of keys, each counted once; the meta group does not count.",
    "a number that rises though the data does not.",
    "`flotilla range ls`, `flotilla ops ls`.",
), q.of_cluster("flotilla_ranges"))
no_leader = stat("Without a leader", (
    "Ranges of which no leader is known.",
    "above 0 for longer than an election, about a second.",
    "`flotilla range ls`; runbook FlotillaRangesDown.",
), q.unhealthy("no_leader"), colours=steps("green", red=1))
no_majority = stat("Without a majority", (
    "Ranges most of whose voters cannot be reached.",
    "above 0: they serve nothing until nodes come back.",
    "`flotilla status`; runbook FlotillaRangesDown.",
), q.unhealthy("no_majority"), colours=steps("green", red=1))
# With its majority gone a range is not at risk any more, but 0 would be green.
at_risk = stat("At risk, or worse", (
    "Ranges that the loss of one more node would stop, and those that have lost their majority.",
    "above 0. With one or two nodes, or one replica, it is always so.",
    "*Groups that need the node*; runbook FlotillaMajorityAtRisk.",
), f"{q.unhealthy('at_risk')} + {q.unhealthy('no_majority')}", colours=steps("green", orange=1))
meta = stat("Meta group", (
    "The group that knows nodes and ranges, and decides where replicas go.",
    "no leader: requests go on, but nothing is repaired or moved, and no node can join.",
    "`flotilla meta status`; runbook FlotillaRangesDown.",
), q.of_cluster("flotilla_meta_has_leader"), colours=steps("red", green=1), words={0: ("no leader", "red"), 1: ("has a leader", "green")})
differ = stat("Replicas that differ", (
    "Replicas that are barred because their state was not that of the others, and audits of the last hour that ended unclear.",
    "above 0: a bug or a broken machine has changed data.",
    "`flotilla range check`; runbook FlotillaReplicaBarred.",
), 'sum(flotilla_replicas_barred) + round(sum(increase(flotilla_audits_total{verdict="unclear"}[1h])))', colours=steps("green", red=1))

TROUBLES = {"no leader": "no_leader", "no majority": "no_majority", "short": "short", "at risk": "at_risk",
            "lagging": "lagging", "frozen": "frozen", "wrong clock": "wrong_clock"}
trouble = graph("Ranges in trouble", (
    "Each range counts once in a line, and may be in several. short: fewer live replicas than wanted. at risk: one more loss stops it.",
    "above 0 and not falling. The replicas of a lost node are replaced after five minutes, if another node can take them.",
    "`flotilla status`, `flotilla range explain ID`.",
), {legend: q.unhealthy(state) for legend, state in TROUBLES.items()}, "short",
    colours={"no leader": "red", "no majority": "dark-red", "short": "yellow", "at risk": "orange"})
needed = each_node("Groups that need the node", (
    "Groups that would lose their majority if this node stopped now.",
    "above 0: do not restart this node.",
    "`flotilla node safe-to-stop ID`.",
), "flotilla_ranges_needing_node", "short")

replicas = each_node("Replicas", (
    "Replicas on the node, with that of the meta group.",
    "a node that stays far from the median.",
    "`flotilla balance status`, `flotilla balance plan`.",
), q.REPLICAS, "short")
data = each_node("Data led", (
    "Bytes of keys and values in the ranges that the node leads. The lines add up to all data, once.",
    "one node with most of it.",
    "`flotilla range ls`, `flotilla range split ID --parts 2 --dry-run`.",
), "flotilla_ranges_led_bytes", "bytes")
elections = each_node("Elections won", (
    "Each is a change of leader: after a failure, a split, or a hand-over that was meant.",
    "above 0 for long while nothing is restarted or moved.",
    "*Round trip* and *Log writes, p99* in *Storage and network*; runbook FlotillaElectionsDoNotEnd.",
), q.rate("flotilla_raft_elections_won_total"), "ops")

HOT = "topk(10, flotilla_hot_range_requests_per_second >= 0.5)"
hot = table("Hottest ranges", (
    "The busiest ranges of the last seconds: the ten hottest of the five that each node names.",
    "one range far above the others. If it is not split by itself, one key or {tag} takes its requests.",
    "`flotilla range hot`, `flotilla range show ID`.",
), {"node_id": "Led by node"}, {
    "Range": column(f"max by (node_id, rank) ({q.named(f'flotilla_hot_range_id and {HOT}')})"),
    "Requests": column(f"max by (node_id, rank) ({q.named(HOT)})", "reqps", decimals=0),
}, "No range has requests, or no node answers", "-Requests")
hottest = graph("Hottest range, key, tag and client", (
    "Requests of the hottest one of each kind at any one node. Keys, tags and clients are judged from samples, and have no names here.",
    "a key or tag near the range's line: no split helps. A client near all requests.",
    "`flotilla top` names them.",
), {
    "range": "max(flotilla_hot_range_requests_per_second)",
    "{{what}}": "max by (what) (flotilla_hottest_requests_per_second)",
}, "reqps")

operations = graph("Operations under way", (
    "Moves of replicas and leaders, splits and merges that have begun and not ended.",
    "a line that does not come back to 0. An operation fails after an hour.",
    "`flotilla ops ls`, `flotilla balance plan`.",
), {"{{kind}}": "max by (kind) (flotilla_operations_running)"}, "short", stacked=True)
changes = graph("Changes", (
    "What happened to the cluster, as a rate. The map changes with each split, merge, move and new leader. "
    "Starts of nodes are the blue marks on all graphs.",
    "changes just before trouble began, or changes without end.",
    "`flotilla ops ls`, `flotilla meta status`.",
), {
    "map of ranges": "clamp_min(max(deriv(flotilla_meta_map_version[$__rate_interval])), 0)",
    "splits": f"sum({q.rate('flotilla_range_splits_total')})",
    "certificates read": f"sum({q.rate('flotilla_tls_reloads_total')})",
}, "ops")
snapshots = graph("Snapshots", (
    "Whole ranges that are sent to new replicas, and to those that are too far behind for the log.",
    "failures, or snapshots without end while nothing moves.",
    "docs/operations.md, \"A node that is down\".",
), {end: f"sum({q.rate(f'flotilla_raft_snapshots_{end}_total')})" for end in ("sent", "failed")}, "ops",
    colours={"sent": "blue", "failed": "red"})
builds = table("Builds", (
    "The builds that run, and on how many nodes.",
    "more than one row, except during an upgrade.",
    "`flotilla node stats`; docs/operations.md, \"Upgrade a running cluster\".",
), {"version": "Version", "commit": "Commit"}, {
    "Nodes": column("count by (version, commit) ((flotilla_build_info * on (instance) group_left (commit) flotilla_commit_info)"
                    " or on (instance) flotilla_build_info)"),
}, "No node answers", "Version")
OWN = "node_id|data_dir|advertise|join|initial_cluster|labels|listen.*|certs.*"
options = table("Options that are not at their default", (
    "Each value, and on how many nodes it runs. Ids, addresses and paths are on the board *Node*.",
    "a value that only some nodes have, unless that is meant.",
    "`flotilla node options`.",
), {"name": "Option", "value": "Setting"}, {
    "Nodes": column(f'count by (name, value) (flotilla_option_info{{name!~"{OWN}"}})'),
}, "All are at their default, or no node answers", "Option")

BOARD = board("ranges", "Ranges and placement", "Which ranges are in trouble, who leads, what is hot, and what changes.", [
    (3, total, no_leader, no_majority, at_risk, meta, differ),
    (7, trouble, needed, each_node(**figures.BEHIND)),
    "Who leads",
    (7, each_node(**figures.LEADS), replicas, data, elections),
    "What is hot",
    (8, hot, hottest),
    "What changes",
    (7, operations, changes, snapshots),
    (7, (8, builds), options),
])
