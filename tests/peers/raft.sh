#!/usr/bin/env bash
# multiraft's node API beside openraft, in one run, alternating round by round: three nodes in one process, logs in memory, a
# network that is a function call, and the same typed command. README.md describes the method. Prints one JSON line per
# measurement, and at the end Markdown tables with medians and the medians of the pairwise ratios (ours / the best openraft of
# the round). The tables appear twice: first for openraft without encoding, then for openraft with encoded commands.
#   tests/peers/raft.sh [BENCH...]         default: all of
#     writers    1, 64 and 1,024 writers of one group
#     batches    4 writers of one group, each with 256 commands per call
#     groups     1,000 groups: memory per replica, CPU while nothing happens, then 1,000 writers spread over them
# Environment, with defaults:
#   ROUNDS=3   SECONDS_EACH=2   WRITERS="1 64 1024"   IDLE=10   HEARTBEAT=50   GROUPS_HEARTBEAT=500
#   CPUS="0 0,1"           the CPU lists for taskset; every case runs once with each
#   RAFT_BENCH             the directory of the binaries; NO_BUILD=1: build nothing
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}
binaries=${RAFT_BENCH:-$target/raft/release}
rounds=${ROUNDS:-3} seconds=${SECONDS_EACH:-2} writers=${WRITERS:-1 64 1024} idle=${IDLE:-10} heartbeat=${HEARTBEAT:-50}
cpu_lists=${CPUS:-0 0,1}
lines=$(mktemp); trap 'rm -f "$lines"' EXIT

# Prints the systems to run on a list of CPUs. After the first hyphen, a name lists the variant's flags.
# systems CPUS OPENRAFT_VARIANTS
systems() {
    local variant encoding
    echo ours
    for encoding in "" -encode; do
        for variant in $2; do
            echo "$variant$encoding"
            # With several CPUs, the runtime is the multi-thread one anyway.
            if [ "$(taskset -c "$1" nproc)" = 1 ]; then echo "$variant-multi-thread$encoding"; fi
        done
    done
}

# contest BENCH CASE ROUND OPENRAFT_VARIANTS OPTIONS...
contest() {
    local cpus system command flag
    for cpus in $cpu_lists; do
        for system in $(systems "$cpus" "$4"); do
            case $system in
                ours) command=("$binaries/bench-multiraft" --multi-thread) ;;
                openraft*) command=("$binaries/bench-openraft") ;;
            esac
            for flag in eager multi-thread encode; do
                if [[ $system == *-$flag* ]]; then command+=("--$flag"); fi
            done
            python3 "$here/report.py" run --bench "$1" --case "$2, CPUs $cpus" --system "$system" --round "$3" --format peers -- \
                taskset -c "$cpus" "${command[@]}" --heartbeat "$heartbeat" --seconds "$seconds" "${@:5}" | tee -a "$lines"
        done
    done
}

bench_writers() {
    local round count
    for round in $(seq "$rounds"); do
        for count in $writers; do
            contest writers "$count writers" "$round" "openraft openraft-eager" --writers "$count"
        done
    done
}

bench_batches() {
    local round
    for round in $(seq "$rounds"); do
        contest batches "4 writers, batches of 256" "$round" "openraft openraft-eager" --writers 4 --batch 256
    done
}

bench_groups() {
    local round heartbeat=${GROUPS_HEARTBEAT:-500}
    for round in $(seq "$rounds"); do
        contest groups "1000 groups" "$round" openraft --groups 1000 --writers 1000 --idle "$((round == 1 ? idle : 0))"
    done
}

[ -n "${NO_BUILD:-}" ] || CARGO_TARGET_DIR=$target/raft cargo build --release --manifest-path "$here/raft/Cargo.toml" >&2
for name in ${*:-writers batches groups}; do "bench_$name"; done
printf '\n## Main comparison: openraft encodes nothing\n'
grep -Ev '"system": "[^"]*-encode"' "$lines" | python3 "$here/report.py" contest ours
printf '\n## Second comparison: openraft encodes its commands\n'
grep -E '"system": "(ours|[^"]*-encode)"' "$lines" | python3 "$here/report.py" contest ours
