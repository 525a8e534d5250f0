"""One node beside the others."""

import figures
import queries as q
from panels import IDLE, board, column, graph, numbers, stat, steps, table, variable

HERE = 'instance="$instance"'
SILENT = "This node does not answer"


def here(query):
    return f"({query}) and on (instance) up{{{HERE}}}"


def beside(title, texts, query, unit, is_named=False, **how):
    lines = numbers(query if is_named else q.named(query))
    others = f"({lines}) unless on (instance) up{{{HERE}}}"
    queries = {"this node": here(lines), "highest other": f"max({others})", "median": f"quantile(0.5, {lines})"}
    made = graph(title, texts, queries, unit, colours={"this node": "blue", "highest other": "orange"}, **how)
    made["fieldConfig"]["overrides"][0]["properties"].append({"id": "custom.lineWidth", "value": 3})
    return made


state = stat("State", (
    "The worst that is true of this node now.",
    "red or orange. Blue was ordered.",
    "*Checks*; `flotilla node explain ID`.",
), f'({q.NODE_STATE}) and on (instance) last_over_time(up{{{HERE}}}[1d])', words=q.NODE_WORDS)
needed = stat("A restart stops", (
    "Groups that would lose their majority if this node stopped now.",
    "any: do not restart it. Ask first: another node has a barred replica, and only the command can tell.",
    "`flotilla node safe-to-stop ID`.",
), here(q.NEEDED), "suffix: groups", steps("green", red=1), words={0: ("no group", "green"), **q.ASK_FIRST})
uptime = stat("Up for", (
    "Since the process started.",
    "short, and nobody restarted it.",
    "the node's log; runbook FlotillaRestartsOften.",
), here(q.UPTIME), "s", steps("orange", text=600))
certificate = stat("Certificate ends in", (
    "Its own or the CA's, whichever is first.",
    "less than 30 days.",
    "runbook FlotillaCertificateEnds.",
), here(q.CERTIFICATE), "s", steps("red", orange=7 * q.DAY, green=30 * q.DAY))
spare = stat("Memory to spare", (
    "The limit of its container, service or machine, less what its options need under full load.",
    "below 0: under load the kernel may end the process.",
    "docs/operations.md, \"Plan disk and memory\".",
), here("(flotilla_memory_limit_bytes > 0) - flotilla_memory_needed_bytes"), "bytes", steps("red", green=0))

requests = beside("Requests", (
    "Requests that clients sent to this node.",
    "far from the median: clients are not spread evenly.",
    "`flotilla top`.",
), q.REQUESTS, "reqps")
in_flight = beside("Requests in flight", (
    "Requests that are not answered yet.",
    "a line that rises while *Requests* does not.",
    "`flotilla slow`.",
), "flotilla_requests_inflight", "short")
clients = beside("Connections of clients", (
    "Open connections of Redis clients and native ones.",
    "a line that only rises. Redis clients beyond `resp.connections_max` are refused.",
    "`flotilla top`; Redis's `CLIENT LIST`.",
), f"sum by (instance) (flotilla_client_connections{{{q.CLIENTS}}})", "short")
files = beside("Files open", (
    "As a share of the process's limit. Each Redis client takes one.",
    "above 80 %.",
    "docs/operations.md, \"What the system must allow\".",
), "process_open_fds / process_max_fds", "percentunit", limit=0.8)
stages = graph("Where the time of a write goes", figures.STAGES, q.stages(f", {HERE}"), "s", stacked=True, empty=IDLE)

round_trip = graph("Round trip to each node", (
    "Of the links that are up.",
    "one link far above the others: that node, or the way to it. All of them: this node.",
    "*Round trip* in *Storage and network*.",
), {"to node {{peer}}": f"flotilla_peer_rtt_seconds{{{HERE}}} and flotilla_peer_connected == 1"}, "s", limit=0.1, empty="No link is up")
links = table("Links", (
    "This node's links to the others.",
    "down, or links that came up again and again in the time shown.",
    "the node's log; `flotilla node ls`.",
), {"peer": "To node"}, {
    "Link": column(f"max by (peer) (flotilla_peer_connected{{{HERE}}})", words={0: ("down", "red"), 1: ("up", "green")}, custom__align="center"),
    "Came up again": column(f"round(max by (peer) ({here('increase(flotilla_peer_reconnects_total[$__range]) and flotilla_peer_connected')}))"),
}, "This node has no link, or does not answer", "Link")
checks = table("Checks", (
    "What /livez and /readyz ask.",
    "any that fails.",
    "`/readyz?verbose` says why; runbook FlotillaNodeNotReady.",
), {"type": "Page", "name": "Check"}, {
    "Result": column(f"flotilla_healthcheck{{{HERE}}}", words={0: ("fails", "red"), 1: ("ok", "green")}, custom__align="center"),
}, SILENT, "Result")
options = table("Options that are not at their default", (
    "As this node runs with them. Secrets are hidden.",
    "a value that you do not expect: options take effect at a start.",
    "`flotilla node options --all`.",
), {"name": "Option", "value": "Setting"}, {None: column(f"flotilla_option_info{{{HERE}}}")}, SILENT, "Option")

BOARD = board("node", "Node", "One node beside the median of all nodes, and the highest of the others.", [
    (3, (6, state), (5, needed), (4, uptime), (5, certificate), (4, spare)),
    "Requests",
    (7, requests, beside(**figures.WRITES), beside(**figures.READS), stages),
    (7, in_flight, clients, beside(**figures.LEADS), beside(**figures.BEHIND)),
    "Machine",
    (7, beside(**figures.CPU), beside(**figures.TURNS), beside(**figures.MEMORY), files),
    (7, beside(**figures.LOG_WRITES), beside(**figures.DISK), beside(**figures.LOG), beside(**figures.MEMTABLES)),
    "Links, checks and options",
    (7, round_trip, beside(**figures.CLOCK), links),
    (9, (8, checks), options),
], [variable("instance", "Node", 'label_values(up{job="$job"}, instance)')])
