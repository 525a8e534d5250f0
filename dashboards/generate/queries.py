"""PromQL that several panels share. Metrics stand bare here: `selected` narrows them to the chosen cluster.

No query needs a recording rule, so that a board that is only imported works.
"""

import re

DAY = 86400
YEAR = 365 * DAY


def selected(query):
    def narrow(found):
        return found[1] + '{job="$job"' + (f", {found[2]}" if found[2] else "") + "}"

    return re.sub(r"(?<![\w:\"])(flotilla_\w+|process_\w+|job:\w+:\w+|up|ALERTS)\b(?:\{([^}]*)\})?", narrow, query)


def rate(counter):
    return f"rate({counter}[$__rate_interval])"


def p99(histogram, by="instance", only=""):
    """Not a number while nothing is measured."""
    return f"histogram_quantile(0.99, sum by (le, {by}) ({rate(histogram + '_bucket{' + only + '}')}))"


# topk: a node that took over an address must not make a join ambiguous.
ANSWERING = "topk by (instance) (1, flotilla_node_info)"
EVER_SEEN = f"({ANSWERING} or on (instance) topk by (instance) (1, last_over_time(flotilla_node_info[1d])))"


def named(query):
    """With the id by which commands know the node. A node that stops answering drops out at once, also from rates."""
    return f"({query}) * on (instance) group_left (node_id) {ANSWERING}"


def while_answered(query):
    """A rate goes on for its whole window after the last node has gone."""
    return f"({query}) and on () (up == 1)"


def of_cluster(metric):
    """Each node tells of the whole cluster. One that is cut off finds everything broken: those count that reach the most."""
    live = 'flotilla_nodes{state="live"}'
    return f"max({metric} and on (instance) ({live} == scalar(max({live}))))"


def unhealthy(states):
    return of_cluster(f'flotilla_ranges_unhealthy{{state=~"{states}"}}')


def first_that_holds(cases, zero="vector(0)", on=""):
    """The number of the first (number, condition) whose condition has a result."""
    return " or ".join(f"({zero} + {number} and on ({on}) ({condition}))" for number, condition in cases)


# A forwarded request is counted again at the leader, as api="peer".
CLIENTS = 'api=~"resp|native"'
ASKED = rate(f"flotilla_requests_total{{{CLIENTS}}}")
NOT_OK = rate(f'flotilla_requests_total{{{CLIENTS}, code!="ok"}}')
# An invalid request is the client's fault.
FAILED = rate(f'flotilla_requests_total{{{CLIENTS}, code!~"ok|invalid"}}')
FAILED_SHARE = f"max(sum by (op) ({FAILED}) / sum by (op) ({ASKED}))"

RANGES_DOWN = unhealthy("no_leader|no_majority|frozen")
UNREACHABLE = of_cluster('flotilla_nodes{state="unreachable"}')
# A dead node may have left the targets, and one that is cut off still answers Prometheus: whoever misses more is right.
NODES_DOWN = f"({UNREACHABLE} > sum(1 - up)) or sum(1 - up)"
NOT_SCRAPED = "clamp_min(max(sum by (instance) (flotilla_nodes)) - count(up), 0)"

# Of each node.
REQUESTS = f"sum by (instance) ({ASKED})"
WRITE_P99 = p99("flotilla_request_duration_seconds", only='op="write"')
READ_P99 = p99("flotilla_request_duration_seconds", only='op="read"')
LOG_P99 = p99("flotilla_storage_commit_duration_seconds")
TURN_P99 = p99("flotilla_raft_turn_duration_seconds")
LEADS = 'flotilla_raft_groups{role="leader"} - on (instance) flotilla_meta_is_leader'
REPLICAS = "sum by (instance) (flotilla_raft_groups)"
CPU = rate("process_cpu_seconds_total")
MEMORY = "process_resident_memory_bytes / (flotilla_memory_limit_bytes > 0)"
ROOM = "clamp_min(flotilla_storage_free_bytes - flotilla_storage_needed_bytes, 0)"
DISK = f"1 - {ROOM} / (flotilla_storage_disk_bytes > 0)"
LOG = "flotilla_storage_ring_used_bytes / flotilla_storage_ring_size_bytes"
MEMTABLES = "flotilla_storage_memtable_bytes / (3 * flotilla_storage_memtable_limit_bytes)"
CERTIFICATE = "min by (instance) (flotilla_tls_certificate_expiry_timestamp_seconds) - time()"
UPTIME = "time() - process_start_time_seconds"
# Leaders tell it of their peers, so it is known also of a node that is down.
LAG = 'max by (node_id) (label_replace(flotilla_peer_lag_entries, "node_id", "$1", "peer", "(.*)"))'
BEHIND = f"({EVER_SEEN} * on (node_id) group_left () {LAG}) or 0 * {ANSWERING}"

# A node that no range needs must not be told to go ahead if the verdict forbids it for another reason: -1.
NEEDED = (
    "(flotilla_ranges_needing_node > 0)"
    " or (0 * flotilla_ranges_needing_node - 1 and flotilla_node_safe_to_stop == 0)"
    " or flotilla_ranges_needing_node"
)
ASK_FIRST = {-1: ("ask first", "orange")}

# (text, colour, condition), the worst first.
NODE_STATES = [
    ("down", "red", "up == 0"),
    ("not scraped", "red", "last_over_time(up[1d]) unless up"),
    ("not ready", "red", "flotilla_healthcheck == 0"),
    ("replica barred", "red", "flotilla_replicas_barred > 0"),
    ("disk full", "red", "flotilla_storage_space_shortage > 0"),
    ("disk slow", "red", 'flotilla_node_unfit{reason="slow_disk"} > 0'),
    ("checkpoints late", "orange", 'flotilla_node_unfit{reason="checkpoints"} > 0'),
    ("clock wrong", "orange", "flotilla_clock_wrong > 0"),
    ("unfit to lead", "orange", "flotilla_node_unfit > 0"),
    ("leaving", "blue", 'flotilla_node_state{state="leaving"} > 0'),
    ("draining", "blue", 'flotilla_node_state{state="draining"} > 0'),
    ("ok", "green", "flotilla_ranges > 0"),
    ("unknown", "purple", "up"),
]
# An address that left the targets stays while the cluster has more nodes than Prometheus.
ADDRESSES = f"max by (instance) (up or (last_over_time(up[1d]) and on () ({NOT_SCRAPED} > 0)))"


def states(table, **how):
    """The query for a table of (text, colour, condition), and the words for its numbers."""
    query = first_that_holds([(number, row[2]) for number, row in enumerate(table)], **how)
    return query, {number: row[:2] for number, row in enumerate(table)}


NODE_STATE, NODE_WORDS = states(NODE_STATES, zero=f"0 * {ADDRESSES}", on="instance")


def stages(only=""):
    """The mean time of each stage of a write, in their order."""

    def mean(stage):
        total, count = (rate(f'flotilla_write_stage_seconds_{part}{{stage="{stage}"{only}}}') for part in ("sum", "count"))
        return f"sum({total}) / (sum({count}) > 0)"

    return {stage: mean(stage) for stage in ("queue", "propose", "durable", "replicate", "apply", "answer")}
