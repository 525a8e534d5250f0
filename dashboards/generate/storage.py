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
    "The length of state.redb. It includes holes, which take no disk space; *Stored data* shows the contents.",
    "one node far above the median, with as many replicas.",
    "docs/operations.md, \"Plan disk and memory\".",
), "flotilla_storage_file_bytes", "bytes")

backlog = each_node("Merge backlog", (
    "Bytes of sorted runs that are due to be merged.",
    "a line that keeps rising: the disk or the CPU cannot keep up with the writes.",
    "*Sorted runs*, *Writes throttled*.",
), "flotilla_storage_merge_backlog_bytes", "bytes")
runs = each_node("Sorted runs", (
    "Runs in the partition that has the most. A read may have to look at each of them.",
    "16 or more: writes are delayed. At 32 they are refused.",
    "runbook FlotillaWritesThrottled.",
), "flotilla_storage_runs_max", "short", limit=16)
throttled = each_node("Writes throttled", (
    "The share of the time for which the node delays log writes, because checkpoints or merges are behind.",
    "above 25 % for longer than a burst of writes.",
    "runbook FlotillaWritesThrottled.",
), q.rate("flotilla_storage_throttled_seconds_total"), "percentunit", limit=0.25)
NEW = f"{q.rate('flotilla_storage_flushed_bytes_total')} + {q.rate('flotilla_storage_staged_bytes_total')}"
amplification = each_node("Write amplification", (
    "Bytes written to the state file for each byte from checkpoints and snapshots, without the log. It is 1 while nothing is merged.",
    "a lasting rise while the load stays the same. Single peaks are normal, because merges follow checkpoints.",
    "the option `storage.memtable_bytes`: larger memtables need fewer merges.",
), f"1 + {q.rate('flotilla_storage_merged_bytes_total')} / (({NEW}) > 0 or ({NEW}) + Inf)", "short")
HITS, MISSES = (q.rate(f"flotilla_storage_cache_{kind}_total") for kind in ("hits", "misses"))
cache_hits = each_node("Cache hits", (
    "The share of reads of the state file that the block cache served. It is 100 % while nothing is read.",
    "a drop while reads get slower: the data in use does not fit into the cache.",
    "*Reads from the disk*, *Filters and indexes*; the option `storage.cache_bytes`.",
), f"1 - {MISSES} / clamp_min({HITS} + {MISSES}, 1e-9)", "percentunit")
loads = each_node("Reads from the disk", (
    "Background reads for requests and writes whose data was not cached. The system's page cache may still serve them.",
    "a line that is flat at the top while requests get slower: the disk's limit.",
    "*Cache hits*; the option `storage.cache_bytes`.",
), q.rate("flotilla_storage_loads_total"), "ops")
summaries = each_node("Filters and indexes", (
    "Memory for the filters and indexes of the sorted runs. It grows with the data, and leaves less for the block cache.",
    "more than half of `storage.cache_bytes`.",
    'docs/operations.md, "Plan disk and memory".',
), "flotilla_storage_index_bytes", "bytes")
stored = each_node("Stored data", (
    "Bytes in sorted runs, including overwritten and deleted data that no merge has removed yet.",
    "one node far above the median, with as many replicas.",
    "*Reclaimable space*.",
), "flotilla_storage_stored_bytes", "bytes")
reclaimable = each_node("Reclaimable space", (
    "Garbage that merges will remove, and free pages that sweeps will return to the file system.",
    "a large part of *Stored data* for more than some minutes.",
    "*Merge backlog*; the node's log warns if its file system cannot take space back.",
), "flotilla_storage_garbage_bytes + flotilla_storage_reusable_bytes", "bytes")
converting = each_node("Converting to format 3", (
    "1 while the node converts the data of an older version in the background.",
    "1 for hours, or on a node whose disk is full.",
    'docs/operations.md, "Upgrade a running cluster".',
), "flotilla_storage_converting", "short")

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
    "docs/operating/certificates.md, \"Refused connections\".",
), {"all": f"sum({REJECTED})", "{{reason}}": f"sum by (reason) ({REJECTED}) > 0"}, "ops", colours={"all": "text"})

BOARD = board("storage", "Storage and network", "Why writes are slow or refused, how full everything is, and how the links are.", [
    (3, space, full_in, damage, certificate),
    "The way of a write",
    (7, stages, stages_p99, refused),
    (7, each_node(**figures.LOG_WRITES), written, checkpoints),
    "Merges and cache",
    (7, backlog, runs, throttled, amplification),
    (7, cache_hits, loads, summaries, converting),
    "How full",
    (7, each_node(**figures.DISK), file, each_node(**figures.MEMORY)),
    (7, stored, reclaimable, each_node(**figures.LOG), each_node(**figures.MEMTABLES)),
    "Between nodes",
    (7, unreachable, round_trip, each_node(**figures.CLOCK), rejected),
    (7, sent, waiting, dropped),
])
