"""Figures that every node has, with their texts. One board shows a figure for all nodes, the node's board beside the others."""

import queries as q
from panels import IDLE

WRITES = dict(
    title="Writes, p99",
    texts=(
        "How long the slowest of a hundred writes took, at the node that it came to and at the one that leads its range.",
        "one node far above the median, or any above 0.5 s.",
        "*Where the time of a write goes*; `flotilla slow`.",
    ),
    query=q.WRITE_P99, unit="s", limit=0.5, empty=IDLE,
)
READS = dict(
    title="Reads, p99",
    texts=(
        "How long the slowest of a hundred reads took, at the node that it came to and at the one that leads its range.",
        "one node far above the median, or any above 0.5 s.",
        "*CPU* and *Turns of workers, p99*; `flotilla slow`.",
    ),
    query=q.READ_P99, unit="s", limit=0.5, empty=IDLE,
)
LOG_WRITES = dict(
    title="Log writes, p99",
    texts=(
        "One write of the log with its fsync. Every write of a client waits for that on most replicas.",
        "one node far above the median: its disk is slow. Above 0.1 s on any.",
        "`flotilla node stats`; runbook FlotillaLogWritesSlow.",
    ),
    query=q.LOG_P99, unit="s", limit=0.1, empty=IDLE,
)
CPU = dict(
    title="CPU",
    texts=(
        "Cores that the process uses. CPU time comes in whole seconds, so a light load shows in steps. "
        "The nodes of `flotilla dev` share one process.",
        "one node far above the median, or a line that is flat at the top.",
        "*Hottest ranges*; `flotilla top`.",
    ),
    query=q.CPU, unit="short",
)
TURNS = dict(
    title="Turns of workers, p99",
    texts=(
        "One pass of a worker over all groups that have work. Requests wait while it lasts.",
        "above 10 ms for long: large values, many busy ranges, or too little CPU.",
        "*CPU*; the option `workers`.",
    ),
    query=q.TURN_P99, unit="s", limit=0.01, empty=IDLE,
)
LEADS = dict(
    title="Ranges led",
    texts=(
        "Ranges that the node leads. Each range counts once; the meta group does not count.",
        "a node far from the median. One at 0 is drained, or gives its ranges away: *Nodes* in the overview says why.",
        "`flotilla balance status`, `flotilla range ls`.",
    ),
    query=q.LEADS, unit="short",
)
BEHIND = dict(
    title="Entries behind",
    texts=(
        "The most committed entries that the node lacks in any range, as the leaders see it.",
        "a line that keeps rising: the node is down, cut off or full, or its disk is too slow.",
        "`flotilla node stats`, `flotilla range show ID`.",
    ),
    query=q.BEHIND, unit="short", is_named=True,
)
DISK = dict(
    title="Disk taken",
    texts=(
        "The share of the file system that is used, or must stay free for checkpoints. At 100 % the state may not grow.",
        "above 90 %, or on its way there.",
        "`flotilla node stats`; runbook FlotillaDiskFillsUp.",
    ),
    query=q.DISK, unit="percentunit", limit=0.9,
)
LOG = dict(
    title="Log in use",
    texts=(
        "The share of the log's ring that no checkpoint has freed yet. It rises and falls.",
        "above 75 %. At seven eighths writes are refused.",
        "runbook FlotillaCheckpointsBehind.",
    ),
    query=q.LOG, unit="percentunit", limit=0.75,
)
MEMTABLES = dict(
    title="Memtables in use",
    texts=(
        "Applied writes that only memory and log hold. A checkpoint begins at 33 %. Writes are delayed from 67 %, and refused at 100 %.",
        "above 75 %.",
        "runbook FlotillaCheckpointsBehind.",
    ),
    query=q.MEMTABLES, unit="percentunit", limit=0.75,
)
MEMORY = dict(
    title="Memory in use",
    texts=(
        "Resident memory, as a share of the limit of the node's container or service, or else of the machine's memory.",
        "above 90 %: the kernel may end the process.",
        "`flotilla node stats`; docs/operations.md, \"Plan disk and memory\".",
    ),
    query=q.MEMORY, unit="percentunit", limit=0.9,
)
CLOCK = dict(
    title="Clock ahead",
    texts=(
        "By how much the node's wall clock is ahead of the middle one; below 0: behind.",
        "a line that drifts away. From 10 s on the node lets others lead.",
        "`flotilla status`; runbook FlotillaClockWrong.",
    ),
    query="flotilla_clock_ahead_seconds", unit="s", signed=True,
)
STAGES = (
    "The mean time of a write on the node that leads, by stage, from samples. The stages add up to the whole.",
    "a stage that grows. queue, propose, answer: CPU. durable: the leader's disk. replicate: a follower's disk, or the network. "
    "apply: large values, or many keys that expire.",
    "`flotilla slow` shows the stages of single requests.",
)
