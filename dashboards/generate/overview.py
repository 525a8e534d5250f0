"""One screen: what is broken, and on which node."""

import figures
import queries as q
from panels import NODE_BOARD, board, column, each_node, graph, mappings, override, stat, steps, table

DEGRADED = [
    f"({q.NODES_DOWN}) > 0",
    f"{q.NOT_SCRAPED} > 0",
    f"{q.unhealthy('short')} > 0",
    'flotilla_nodes{state="unreachable"} > 0',
    "max(flotilla_cluster_healthy) == 0",
    "max(flotilla_meta_has_leader) == 0",
    "flotilla_healthcheck == 0",
    "flotilla_node_unfit > 0",
    "flotilla_storage_space_shortage > 0",
    "flotilla_replicas_barred > 0",
]
STATE, WORDS = q.states([
    ("Nothing is scraped", "red", "absent(up)"),
    ("No node answers", "red", "sum(up) == 0"),
    ("Ranges are down", "red", f"{q.RANGES_DOWN} > 0"),
    # Also while nobody tries to write.
    ("Disks are full", "red", "avg(flotilla_storage_space_shortage > bool 0) > 0.5"),
    ("Requests fail", "red", f"{q.FAILED_SHARE} > 0.01"),
    ("No cluster yet", "red", "max(flotilla_ranges) == 0"),
    ("Serves, degraded", "orange", " or ".join(f"({condition})" for condition in DEGRADED)),
    ("Serves slowly", "orange", f"{q.WRITE_P99} > 0.5 or {q.READ_P99} > 0.5"),
    ("Serves", "green", "flotilla_ranges > 0"),
])

state = stat("State", (
    "The cluster's worst current condition. Degraded means that all ranges serve, but a node is down, not scraped or unfit "
    "to lead, or replicas are missing.",
    "any colour other than green.",
    "check *Nodes* and *Alerts* below, and run `flotilla status`.",
), STATE, words=WORDS)
nodes_down = stat("Nodes down", (
    "Nodes that Prometheus cannot scrape, or that the other nodes cannot reach.",
    "above 0.",
    "check *Nodes*, run `flotilla node ls`, and see the runbook FlotillaNodeDown.",
), q.NODES_DOWN, colours=steps("green", red=1))
not_scraped = stat("Nodes not scraped", (
    "Nodes of the cluster that are not Prometheus targets.",
    "above 0. No dashboard or alert covers the disks, clocks and requests of these nodes.",
    "run `flotilla node ls`, and see the runbook FlotillaNodeNotScraped.",
), q.NOT_SCRAPED, colours=steps("green", orange=1))
ranges_down = stat("Ranges down", (
    "Ranges that have no leader, have no majority, or stay frozen for a merge. The panel shows the largest of these three "
    "counts.",
    "above 0 for more than a moment. Keys in these ranges cannot be read or written.",
    "run `flotilla status`, and see the runbook FlotillaRangesDown.",
), q.RANGES_DOWN, colours=steps("green", red=1))
ranges_short = stat("Ranges short", (
    "Ranges with fewer live replicas than they should have.",
    "above 0 and not falling.",
    "open the dashboard *Ranges and placement*, and see the runbook FlotillaRangesShort.",
), q.unhealthy("short"), colours=steps("green", orange=1))
failed = stat("Requests failing", (
    "The share of client reads or writes that were refused or timed out, whichever share is larger.",
    "above 1 %.",
    "check *Failed requests, by reason*, and see the runbook FlotillaRequestsFail.",
), q.while_answered(q.FAILED_SHARE), "percentunit", steps("green", orange=0.0001, red=0.01))


def of_node(query, *shown, **how):
    return column(f"max by (instance) (({query}) and on (instance) (up == 1))", *shown, **how)


def percent(query, orange, red):
    return of_node(query, "percentunit", steps("text", orange=orange, red=red), decimals=0)


BY_ID = f"max by (instance, node_id) (({q.NODE_STATE}) * on (instance) group_left (node_id) {q.EVER_SEEN})"
nodes = table("Nodes", (
    "The current state of every node, the worst first. 'Needed by' counts the Raft groups that would lose their majority if "
    "the node stopped. 'Behind' is the number of log entries that the node lacks. 'Certificate' is the time until its "
    "certificate or the CA's expires.",
    "a coloured cell. Do not restart a node that any group needs.",
    "click the node's address, or run `flotilla node stats` and `flotilla node drain ID --dry-run`.",
), {"node_id": "Node", "instance": "Address"}, {
    # A target that never answered has no id.
    "State": column(f"{BY_ID} or on (instance) ({q.NODE_STATE})", words=q.NODE_WORDS, custom__width=130, custom__align="center"),
    "Leads": of_node(q.LEADS),
    "Needed by": of_node(q.NEEDED, colours=steps("text", orange=1), words=q.ASK_FIRST),
    "Behind": column(f"max by (instance) (({q.BEHIND}) and on (instance) {q.ADDRESSES})", "short", steps("text", orange=10000)),
    "Requests": of_node(q.REQUESTS, "reqps", decimals=0),
    "Write p99": of_node(q.WRITE_P99, "s", steps("text", orange=0.1, red=0.5)),
    "Log p99": of_node(q.LOG_P99, "s", steps("text", orange=0.025, red=0.1)),
    "Disk": percent(q.DISK, 0.8, 0.9),
    "Memory": percent(q.MEMORY, 0.8, 0.9),
    "Log": percent(q.LOG, 0.75, 0.85),
    "Clock off": of_node("abs(flotilla_clock_ahead_seconds)", "s", steps("text", orange=1, red=10)),
    "Certificate": of_node(q.CERTIFICATE, "s", steps("red", orange=7 * q.DAY, text=30 * q.DAY), decimals=0),
    "Up for": of_node(q.UPTIME, "s", steps("orange", text=600), decimals=0),
}, "No node is scraped", "State", [
    override("Node", custom__width=70),
    override("Address", links=[{"title": "This node", "url": NODE_BOARD + "${__value.raw}"}], custom__width=180),
])

SEVERITIES = {"critical": ("critical", "red"), "warning": ("warning", "orange")}
FIRING = 'count by (severity, alertname) (ALERTS{alertname=~"Flotilla.*", alertstate="firing"})'
# An empty table would look the same whether all is well or nobody looks.
NONE = 'label_replace(0 * max(job:flotilla_targets:count), "alertname", "None fires", "", "")'
alerts = table("Alerts", (
    "The cluster's alerts that are firing now, with a count for each. This is the only panel that needs "
    "prometheus/alerts.yml.",
    "any row other than 'None fires'.",
    "see the alert's section in docs/operating/runbooks.md.",
), {"severity": "Severity", "alertname": "Alert"}, {
    "Count": column(f"{FIRING} or on () {NONE}", custom__width=70),
}, "Unknown: alerts.yml is not loaded, or nothing is scraped", "Severity", [
    override("Severity", mappings=mappings(SEVERITIES, ("-", "text")), custom__cellOptions={"type": "color-text"}, custom__width=100),
])

requests = graph("Requests", (
    "Client requests per second, each counted on the node that received it. A request that spans several ranges counts once "
    "for each range.",
    "an unexpected drop. Requests that reach no node are not counted anywhere.",
    "check *Nodes*, and run `flotilla node stats` and `flotilla top`.",
), {"{{op}}": f"sum by (op) ({q.ASKED})"}, "reqps", colours={"read": "blue", "write": "purple"})
reasons = graph("Failed requests, by reason", (
    "Failed client requests per second. `not_leader` and `unavailable` mean that no leader accepted the request. "
    "`overloaded` means that too many requests are queued, and `no_space` that a disk is full. `unknown` means that the "
    "request timed out, and a write may have taken effect. `invalid` means that the request can never succeed.",
    "above 0.",
    "check *Refused for want of room* in *Storage and network*, and see the runbook FlotillaRequestsFail.",
), {"all": f"sum({q.NOT_OK})", "{{op}}: {{code}}": f"sum by (op, code) ({q.NOT_OK}) > 0"}, "reqps", colours={"all": "text"})
slow = graph("Slow requests", (
    "Requests that took longer than the option `log.slow`. This panel shows short stalls that a p99 hides.",
    "above 0 for a long time, or at regular intervals.",
    "run `flotilla slow`.",
), {"{{op}}": f"sum by (op) ({q.rate('flotilla_slow_requests_total')})"}, "reqps", colours={"read": "blue", "write": "purple"})

BOARD = board("overview", "Overview", "The cluster's problems and the affected nodes.", [
    (3, (6, state), (3, nodes_down), (4, not_scraped), (4, ranges_down), (3, ranges_short), (4, failed)),
    (7, nodes),
    (7, alerts, requests, reasons, slow),
    (7, *(each_node(**figure) for figure in (figures.WRITES, figures.READS, figures.LOG_WRITES, figures.CPU))),
])
