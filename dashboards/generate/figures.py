"""Figures that every node has, with their texts. One board shows a figure for all nodes, the node's board beside the others."""

import queries as q
from panels import IDLE

WRITES = dict(
    title="Writes, p99",
    texts=(
        "The 99th percentile of write latency. A write is measured on the node that received it and on the node that leads "
        "its range.",
        "one node far above the median, or any node above 0.5 s.",
        "check *Where the time of a write goes*, and run `flotilla slow`.",
    ),
    query=q.WRITE_P99, unit="s", limit=0.5, empty=IDLE,
)
READS = dict(
    title="Reads, p99",
    texts=(
        "The 99th percentile of read latency. A read is measured on the node that received it and on the node that leads "
        "its range.",
        "one node far above the median, or any node above 0.5 s.",
        "check *CPU* and *Turns of workers, p99*, and run `flotilla slow`.",
    ),
    query=q.READ_P99, unit="s", limit=0.5, empty=IDLE,
)
LOG_WRITES = dict(
    title="Log writes, p99",
    texts=(
        "The 99th percentile of the time for one log write, including its fsync. Every client write waits for a log write "
        "on a majority of the replicas.",
        "any node above 0.1 s, or one node far above the median, which means that its disk is slow.",
        "run `flotilla node stats`, and see the runbook FlotillaLogWritesSlow.",
    ),
    query=q.LOG_P99, unit="s", limit=0.1, empty=IDLE,
)
CPU = dict(
    title="CPU",
    texts=(
        "The number of cores that the process uses. CPU time is reported in whole seconds, so a light load appears in "
        "steps. The nodes of `flotilla dev` share one process.",
        "one node far above the median, or a line that plateaus.",
        "check *Hottest ranges*, and run `flotilla top`.",
    ),
    query=q.CPU, unit="short",
)
TURNS = dict(
    title="Turns of workers, p99",
    texts=(
        "The 99th percentile of the duration of a turn, which is one pass of a worker over all Raft groups that have work. "
        "New requests wait until the turn ends.",
        "above 10 ms for a long time. The cause is large values, many busy ranges or too little CPU.",
        "check *CPU*, and consider the option `workers`.",
    ),
    query=q.TURN_P99, unit="s", limit=0.01, empty=IDLE,
)
LEADS = dict(
    title="Ranges led",
    texts=(
        "The number of ranges that the node leads, without the meta group.",
        "a node far from the median. A node at 0 is drained or has given up leadership, and *Nodes* in the overview shows "
        "the reason.",
        "run `flotilla balance status` and `flotilla range ls`.",
    ),
    query=q.LEADS, unit="short",
)
BEHIND = dict(
    title="Entries behind",
    texts=(
        "The largest number of committed entries that the node lacks in any range, as reported by the leaders.",
        "a line that keeps rising. The node is down or cut off, or its disk is full or too slow.",
        "run `flotilla node stats` and `flotilla range show ID`.",
    ),
    query=q.BEHIND, unit="short", is_named=True,
)
DISK = dict(
    title="Disk taken",
    texts=(
        "The share of the file system that is used or reserved for checkpoints. At 100 %, the node refuses writes that add "
        "data.",
        "above 90 %, or rising towards it.",
        "run `flotilla node stats`, and see the runbook FlotillaDiskFillsUp.",
    ),
    query=q.DISK, unit="percentunit", limit=0.9,
)
LOG = dict(
    title="Log in use",
    texts=(
        "The share of the write-ahead log's ring that checkpoints have not freed yet. It normally rises and falls.",
        "above 75 %. At seven eighths, writes are refused.",
        "see the runbook FlotillaCheckpointsBehind.",
    ),
    query=q.LOG, unit="percentunit", limit=0.75,
)
MEMTABLES = dict(
    title="Memtables in use",
    texts=(
        "Applied writes that no checkpoint has stored yet, as a share of their memory limit. A checkpoint starts at 33 %. "
        "Writes are delayed from 67 %, and refused at 100 %.",
        "above 75 %.",
        "see the runbook FlotillaCheckpointsBehind.",
    ),
    query=q.MEMTABLES, unit="percentunit", limit=0.75,
)
MEMORY = dict(
    title="Memory in use",
    texts=(
        "Resident memory, as a share of the limit of the node's container or service. Without such a limit, it is a share "
        "of the machine's memory.",
        "above 90 %. The kernel may kill the process.",
        "run `flotilla node stats`, and see docs/operating/sizing.md, section 'Memory'.",
    ),
    query=q.MEMORY, unit="percentunit", limit=0.9,
)
CLOCK = dict(
    title="Clock ahead",
    texts=(
        "How far the node's wall clock is ahead of the median clock. A negative value means that it is behind.",
        "a line that drifts away from 0. At a difference of 10 s, the node gives up leadership.",
        "run `flotilla status`, and see the runbook FlotillaClockWrong.",
    ),
    query="flotilla_clock_ahead_seconds", unit="s", signed=True,
)
STAGES = (
    "The mean time of a write on its leader's node, by stage, estimated from samples. The stages add up to the total.",
    "a stage that grows. `queue`, `propose` and `answer` point to the CPU, and `durable` to the leader's disk. `replicate` "
    "points to a follower's disk or the network, and `apply` to large values or many expiring keys.",
    "run `flotilla slow` for single requests, and see docs/operating/monitoring.md, section 'Stages of a write'.",
)
