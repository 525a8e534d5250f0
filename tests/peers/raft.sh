#!/usr/bin/env bash
# multiraft's node API beside openraft, in one run, alternating round by round, with the same typed command. Except in `real`,
# three nodes run in one process, with logs in memory and a network that is a function call.
# README.md describes the method. Prints one JSON line per measurement, and at the end Markdown tables with the median and the
# spread of each variant, and of the ratio between the best variants of the two sides. The in-memory tables appear twice: first for
# openraft without encoding, then for openraft with encoded commands.
#   tests/peers/raft.sh [BENCH...]         default: all of
#     writers    1, 64 and 1,024 writers of one group
#     batches    4 writers of one group, each with 256 commands per call
#     groups     1,000 groups: memory per replica, CPU while nothing happens, then 1,000 writers spread over them
#     real       1, 64 and 1,024 writers of one group in three processes, with disks and loopback sockets
#     real_groups    as `real`, with 1,024 writers spread over 100 and 1,000 groups
# Environment, with defaults:
#   ROUNDS=5   SECONDS_EACH=10   WRITERS="1 64 1024"   IDLE=10   HEARTBEAT=50   GROUPS_HEARTBEAT=500
#   CPUS="0 0,1"           the CPU lists for taskset; every case runs once with each
#   RUNTIMES="current-thread multi-thread"    the Tokio runtimes on which both sides run
#   FILL=72                the MiB that `real` writes before its warm-up, which must exceed the 64 MiB of a log
#   RAFT_BENCH             the directory of the binaries; NO_BUILD=1: build nothing
#   DATA                   the directory in which `real` creates its temporary directories; default: the target directory
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}
binaries=${RAFT_BENCH:-$target/raft/release}
rounds=${ROUNDS:-5} seconds=${SECONDS_EACH:-10} writers=${WRITERS:-1 64 1024} idle=${IDLE:-10} heartbeat=${HEARTBEAT:-50}
cpu_lists=${CPUS:-0 0,1} data=${DATA:-$target} benches=${*:-writers batches groups real real_groups}
runtimes=${RUNTIMES:-current-thread multi-thread} fill=${FILL:-72}
for runtime in $runtimes; do
    case $runtime in
        current-thread | multi-thread) ;;
        *) echo "unknown runtime $runtime in RUNTIMES: use current-thread or multi-thread" >&2; exit 2 ;;
    esac
done
lines=$(mktemp); trap 'rm -f "$lines"' EXIT

# Prints the systems of one round, with the two sides in turns. After the first hyphen, a name lists the variant's flags.
# systems BENCH
systems() {
    local runtime variant variants
    case $1 in
        real) variants=(ours openraft ours-shared openraft-eager) ;; # With real sockets, openraft always encodes.
        groups) variants=(openraft ours openraft-encode) ;;
        *) variants=(openraft openraft-eager ours openraft-encode openraft-eager-encode) ;;
    esac
    for runtime in $runtimes; do
        for variant in "${variants[@]}"; do echo "$variant-$runtime"; done
    done
}

# Runs each system once on each list of CPUs. Even rounds reverse the order, so that a drift of the machine favours no system.
# contest BENCH CASE ROUND OPTIONS...
contest() {
    local cpus system command flag suffix="" order=cat
    if [ "$1" = real ]; then suffix=-real; fi
    if [ $(($3 % 2)) = 0 ]; then order=tac; fi
    for cpus in $cpu_lists; do
        for system in $(systems "$1" | "$order"); do
            case $system in
                ours*) command=("$binaries/bench-multiraft$suffix") ;;
                openraft*) command=("$binaries/bench-openraft$suffix") ;;
            esac
            for flag in eager encode shared multi-thread; do
                if [[ $system == *-$flag* ]]; then command+=("--$flag"); fi
            done
            if [[ $system == *-current-thread ]]; then command+=(--threads 1); fi
            python3 "$here/report.py" run --bench "$1" --case "$2, CPUs $cpus" --system "$system" --round "$3" --format peers -- \
                taskset -c "$cpus" "${command[@]}" --heartbeat "$heartbeat" --seconds "$seconds" "${@:4}" | tee -a "$lines"
        done
    done
}

bench_writers() {
    local round count
    for round in $(seq "$rounds"); do
        for count in $writers; do
            contest writers "$count writers" "$round" --writers "$count"
        done
    done
}

bench_batches() {
    local round
    for round in $(seq "$rounds"); do
        contest batches "4 writers, batches of 256" "$round" --writers 4 --batch 256
    done
}

bench_groups() {
    local round heartbeat=${GROUPS_HEARTBEAT:-500}
    for round in $(seq "$rounds"); do
        contest groups "1000 groups" "$round" --groups 1000 --writers 1000 --idle "$((round == 1 ? idle : 0))"
    done
}

require_disk() {
    mkdir -p "$data"
    case $(stat -f -c %T "$data") in
        tmpfs | ramfs) echo "$data is in memory: set DATA to a directory on a disk" >&2; exit 1 ;;
    esac
}

bench_real() {
    local round count
    require_disk
    for round in $(seq "$rounds"); do
        for count in $writers; do
            contest real "$count writers" "$round" --writers "$count" --fill "$fill" --dir "$data"
        done
    done
}

bench_real_groups() {
    local round count heartbeat=${GROUPS_HEARTBEAT:-500}
    require_disk
    for round in $(seq "$rounds"); do
        for count in 100 1000; do
            contest real "$count groups" "$round" --groups "$count" --writers 1024 --fill "$fill" --dir "$data"
        done
    done
}

# Builds the binaries. It skips those that no chosen bench needs, because each takes minutes.
build() {
    local wanted=()
    if [[ " $benches " =~ \ (writers|batches|groups)\  ]]; then wanted+=(--bin bench-multiraft --bin bench-openraft); fi
    if [[ $benches == *real* ]]; then wanted+=(--bin bench-multiraft-real --bin bench-openraft-real); fi
    CARGO_TARGET_DIR=$target/raft cargo build --release --manifest-path "$here/raft/Cargo.toml" "${wanted[@]}" >&2
}

# Prints the tables of the measurements that match an awk condition, if there are any.
# tables TITLE CONDITION
tables() {
    local text
    text=$(awk "$2" "$lines" | python3 "$here/report.py" contest ours)
    if [ -n "$text" ]; then printf '\n## %s\n%s\n' "$1" "$text"; fi
}

[ -n "${NO_BUILD:-}" ] || build
for name in $benches; do "bench_$name"; done
real='/"bench": "real"/' ours='/"system": "ours-/' encodes='/"system": "[^"]*-encode-/'
tables "Main comparison: openraft encodes nothing" "!$real && !$encodes"
tables "Second comparison: openraft encodes its commands" "!$real && ($ours || $encodes)"
tables "Three processes with disks and sockets" "$real"
