"""Storage and network: why writes are slow or refused, how full everything is, and how the links are."""

import figures
import queries as q
from panels import IDLE, board, each_node, graph, stat, steps

SHORTAGES = {0: ("enough", "green"), 1: ("no growth", "red"), 2: ("falls behind", "red"), 3: ("no writes", "red")}
space = stat("Space, worst node", (
    "no growth: only what frees space is taken. falls behind: also from leaders. no writes: nothing is taken.",
    "anything but enough.",
    "*Disk taken* names the node; runbook FlotillaDiskFull.",
), "max(flotilla_storage_space_shortage)", colours=steps("green", red=1), words=SHORTAGES)
FILLING = "clamp_min(-deriv(flotilla_storage_free_bytes[1h]), 1e-9)"
full_in = stat("First disk full in", (
    "Until the first node refuses growth, if free space shrinks as in the last hour.",
    "less than a day.",
    "*Disk taken*; runbook FlotillaDiskFillsUp.",
), f"clamp_max(min({q.ROOM} / {FILLING}), {q.YEAR})", "s", steps("red", orange=6 * 3600, green=q.DAY),
    words={0: ("full now", "red"), q.YEAR: ("over a year", "green")})
damage = stat("Damage found", (
    "What the scrubbers found in state files and logs since their nodes started, also on nodes that ended within the last hour.",
    "above 0. A node ends with code 71 for what it cannot repair, often before Prometheus hears of it.",
    "runbook FlotillaDiskDamaged.",
), q.while_answered("sum(last_over_time(flotilla_storage_scrub_errors_total[1h]))"), colours=steps("green", red=1))
certificate = stat("First certificate ends in", (
    "Of the nodes' own certificates and the CA's. Those of clients are not known here.",
    "less than 30 days.",
    "*Nodes* in the overview names the node; runbook FlotillaCertificateEnds.",
), f"min({q.CERTIFICATE})", "s", steps("red", orange=7 * q.DAY, green=30 * q.DAY))

stages = graph("Where the time of a write goes", figures.STAGES, q.stages(), "s", stacked=True, empty=IDLE)
stages_p99 = graph("Stages of a write, p99", (
    "The slowest of a hundred writes in each stage, on the node where that is worst.",
    "one stage far above the others.",
    "`flotilla slow`.",
), {stage: f"max({q.p99('flotilla_write_stage_seconds', only=f'stage={stage!r}')} >= 0)" for stage in q.stages()}, "s", empty=IDLE)
REFUSED = q.rate("flotilla_storage_refusals_total")
refused = graph("Refused for want of room", (
    "proposal: a client's write, which may be tried again before the client hears of it. append: entries from a leader. "
    "space: a full disk. log, memory, full: checkpoints are behind. waiting: too many requests.",
    "above 0.",
    "`flotilla node stats`; docs/operations.md, \"Slow checkpoints\".",
), {"all": f"sum({REFUSED})", "{{what}}: {{reason}}": f"sum by (what, reason) ({REFUSED}) > 0"}, "ops", colours={"all": "text"})

written = each_node("Written to the log", (
    "Bytes a second, padding included.",
    "a line that is flat at the top while log writes get slower: the disk's limit.",
    "*Log writes, p99*; the option `storage.log_dir`.",
), q.rate("flotilla_storage_commit_bytes_total"), "Bps")
checkpoints = each_node("Checkpoints", (
    "Checkpoints that ended. Each frees memtables and log.",
    "none while *Log in use* or *Memtables in use* is high.",
    "runbook FlotillaCheckpointsBehind.",
), q.rate("flotilla_storage_checkpoints_total"), "ops")
file = each_node("State file", (
    "The size of state.redb. It never shrinks; freed pages are used again.",
    "one node far above the median, with as many replicas.",
    "docs/operations.md, \"Plan disk and memory\".",
), "flotilla_storage_file_bytes", "bytes")

unreachable = each_node("Nodes that it cannot reach", (
    "Each node's own view.",
    "above 0. All at 1: a node is down. One above the others: that one is cut off.",
    "*Links* on the board *Node*; `flotilla node ls`.",
), 'flotilla_nodes{state="unreachable"}', "short")
round_trip = each_node("Round trip", (
    "Of the node's slowest link that is up.",
    "near `raft.election_timeout_min`, 0.3 s by default: leaders change for nothing.",
    "*Round trip to each node* on the board *Node*.",
), "max by (instance) (flotilla_peer_rtt_seconds and flotilla_peer_connected == 1)", "s", limit=0.1, empty="No link is up")
sent = each_node("Sent to other nodes", (
    "UDP bytes of all links of the node.",
    "a line that is flat at the top while *Waiting to be sent* grows.",
    "*Snapshots* in *Ranges and placement*; the option `network.bulk_rate`.",
), "sum by (instance) (" + q.rate('flotilla_peer_bytes_total{direction="sent"}') + ")", "Bps", empty="No node has a link")
waiting = each_node("Waiting to be sent", (
    "Bytes in the node's fullest queue to another node.",
    "megabytes for long: the link or the other node is too slow.",
    "*Round trip*, *Frames dropped*.",
), "max by (instance) (flotilla_peer_send_queue_bytes)", "bytes", empty="No node has a link")
dropped = each_node("Frames dropped", (
    "Frames that the node did not send, because a queue was full or a link down. Raft sends again what is needed.",
    "above 0 while all nodes are up.",
    "*Links* on the board *Node*.",
), f"sum by (instance) ({q.rate('flotilla_peer_frames_dropped_total')})", "ops", empty="No node has a link")
REJECTED = q.rate('flotilla_connections_refused_total{by="this_node"}')
rejected = graph("Connections refused", (
    "QUIC connections of nodes and clients that a node did not take, by reason.",
    "anything but a few busy or timeout around a start.",
    "docs/certificates.md, \"Refused connections\".",
), {"all": f"sum({REJECTED})", "{{reason}}": f"sum by (reason) ({REJECTED}) > 0"}, "ops", colours={"all": "text"})

BOARD = board("storage", "Storage and network", "Why writes are slow or refused, how full everything is, and how the links are.", [
    (3, space, full_in, damage, certificate),
    "The way of a write",
    (7, stages, stages_p99, refused),
    (7, each_node(**figures.LOG_WRITES), written, checkpoints),
    "How full",
    (7, each_node(**figures.DISK), file, each_node(**figures.MEMORY)),
    (7, each_node(**figures.LOG), each_node(**figures.MEMTABLES)),
    "Between nodes",
    (7, unreachable, round_trip, each_node(**figures.CLOCK), rejected),
    (7, sent, waiting, dropped),
])
