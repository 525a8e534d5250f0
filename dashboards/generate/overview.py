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
    "The worst that is true now. Degraded: all ranges serve, but a node is down, unseen or unfit, or replicas are missing.",
    "anything but green.",
    "*Nodes* and *Alerts* below; `flotilla status`.",
), STATE, words=WORDS)
nodes_down = stat("Nodes down", (
    "Nodes that do not answer Prometheus, or that the other nodes cannot reach.",
    "above 0.",
    "*Nodes*; `flotilla node ls`; runbook FlotillaNodeDown.",
), q.NODES_DOWN, colours=steps("green", red=1))
not_scraped = stat("Nodes not scraped", (
    "Nodes of the cluster that are not among the targets of Prometheus.",
    "above 0: their disks, clocks and requests are missing from all boards and alerts.",
    "`flotilla node ls`; runbook FlotillaNodeNotScraped.",
), q.NOT_SCRAPED, colours=steps("green", orange=1))
ranges_down = stat("Ranges down", (
    "Ranges without a leader, or without a majority if those are more. Each range counts once.",
    "above 0 for more than a moment: their keys can be neither read nor written.",
    "`flotilla status`; runbook FlotillaRangesDown.",
), q.RANGES_DOWN, colours=steps("green", red=1))
ranges_short = stat("Ranges short", (
    "Ranges with fewer live replicas than they should have.",
    "above 0 and not falling.",
    "the board *Ranges and placement*; runbook FlotillaRangesShort.",
), q.unhealthy("short"), colours=steps("green", orange=1))
failed = stat("Requests failing", (
    "The share of clients' reads or writes, whichever is larger, that were refused or had no answer in time.",
    "above 1 %.",
    "*Failed requests, by reason*; runbook FlotillaRequestsFail.",
), q.while_answered(q.FAILED_SHARE), "percentunit", steps("green", orange=0.0001, red=0.01))


def of_node(query, *shown, **how):
    return column(f"max by (instance) (({query}) and on (instance) (up == 1))", *shown, **how)


def percent(query, orange, red):
    return of_node(query, "percentunit", steps("text", orange=orange, red=red), decimals=0)


BY_ID = f"max by (instance, node_id) (({q.NODE_STATE}) * on (instance) group_left (node_id) {q.EVER_SEEN})"
nodes = table("Nodes", (
    "Every node as it is now, the worst first. Needed by: groups that lose their majority if this node stops. "
    "Behind: entries that it lacks. Certificate: until its own or the CA's ends.",
    "a coloured cell. Do not restart a node that is needed by any group.",
    "a click on the address; `flotilla node stats`, `flotilla node drain ID --dry-run`.",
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
    "Alerts of this cluster that fire now, and how many of each. The only panel that needs prometheus/alerts.yml.",
    "any row but \"None fires\".",
    "the section of that name in docs/operating/runbooks.md.",
), {"severity": "Severity", "alertname": "Alert"}, {
    "Count": column(f"{FIRING} or on () {NONE}", custom__width=70),
}, "Unknown: alerts.yml is not loaded, or nothing is scraped", "Severity", [
    override("Severity", mappings=mappings(SEVERITIES, ("-", "text")), custom__cellOptions={"type": "color-text"}, custom__width=100),
])

requests = graph("Requests", (
    "Requests of clients, each counted once, at the node that it came to. One that spans ranges counts for each.",
    "a drop that the clients did not mean. Those that reach no node are not counted anywhere.",
    "*Nodes*; `flotilla node stats`, `flotilla top`.",
), {"{{op}}": f"sum by (op) ({q.ASKED})"}, "reqps", colours={"read": "blue", "write": "purple"})
reasons = graph("Failed requests, by reason", (
    "not_leader, unavailable: no leader took it. overloaded: too much waits. no_space: a full disk. "
    "unknown: no answer in time, and a write may have taken effect. invalid: it can never be taken.",
    "above 0.",
    "*Refused for want of room* in *Storage and network*; runbook FlotillaRequestsFail.",
), {"all": f"sum({q.NOT_OK})", "{{op}}: {{code}}": f"sum by (op, code) ({q.NOT_OK}) > 0"}, "reqps", colours={"all": "text"})
slow = graph("Slow requests", (
    "Requests that took longer than the option `log.slow`. A short stall shows here when a p99 hides it.",
    "above 0 for long, or at regular times.",
    "`flotilla slow`.",
), {"{{op}}": f"sum by (op) ({q.rate('flotilla_slow_requests_total')})"}, "reqps", colours={"read": "blue", "write": "purple"})

BOARD = board("overview", "Overview", "What is broken, and on which node.", [
    (3, (6, state), (3, nodes_down), (4, not_scraped), (4, ranges_down), (3, ranges_short), (4, failed)),
    (7, nodes),
    (7, alerts, requests, reasons, slow),
    (7, *(each_node(**figure) for figure in (figures.WRITES, figures.READS, figures.LOG_WRITES, figures.CPU))),
])
