#!/usr/bin/env bash
# Runs the benchmarks of docs/reference/performance.md, one after the other. README.md describes the sections.
#   tests/peers/figures.sh BINARY DIRECTORY [SECTION...]
# Saves each section's output as DIRECTORY/SECTION.txt, and the machine and all versions as DIRECTORY/machine.txt.
# Continues after a section fails or times out, and then exits with 1.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
defaults=(applications etcd redis sustained compression ranges many-ranges threads types slow probe cost splits idle placement
    pipelines transactions backups cut tls restart scrape breadth collections tenants shares)

# Sets `limit` to a section's timeout in seconds, which is at least twice its usual time, and `run` to its command.
select_section() {
    case $1 in
    applications) limit=2400 run=("$here/applications.py" "$FLOTILLA" --seconds 2 --settle 20 --write-clients 1000) ;;
    etcd) limit=480 run=(env CLIENTS="1 64 256" ROUNDS=3 SECONDS_EACH=3 WARMUP=1 DIR="$data" "$here/compare.sh" etcd) ;;
    redis) limit=1500 run=("$here/cost.py" "$FLOTILLA" --rounds 5) ;;
    sustained) limit=900 run=("$here/sustained.py" "$FLOTILLA" puts ycsb cold --gb 3 --settle-seconds 10 --kvrocks kvrocks
        --series "$out/sustained.csv") ;;
    compression) limit=600 run=("$here/compression.py" "$FLOTILLA") ;;
    ranges) limit=240 run=("$here/splits.py" "$FLOTILLA" ranges --steps "1,16,128,2000" --seconds 8 --clients 1024) ;;
    many-ranges) limit=480 run=("$here/budget.py" "$FLOTILLA" --clients 1024 --seconds 22 --ranges "1,16,500,2000" --no-perf) ;;
    threads) limit=360 run=(env FLOTILLA_WORKERS=2 "$here/cost.py" "$FLOTILLA" --cases three) ;;
    types) limit=600 run=("$here/data_types.py" "$data" types limiter bullmq large) ;;
    slow) limit=180 run=("$here/sustained.py" "$FLOTILLA" slow --settle-seconds 10) ;;
    probe) limit=150 run=(env ROUNDS=3 SECONDS_EACH=2 WARMUP=1 DIR="$data" "$here/compare.sh" probe) ;;
    cost) limit=120 run=("$here/budget.py" "$FLOTILLA" --clients "1,64,1000") ;;
    splits) limit=240 run=("$here/splits.py" "$FLOTILLA" latency gap --rounds 3) ;;
    tenants) limit=1200 run=("$here/tenants.py" "$FLOTILLA") ;;
    shares) limit=720 run=("$here/shares.py" "$FLOTILLA") ;;
    idle) limit=600 run=("$here/idle.py" "$FLOTILLA" --ranges "16,2000,20000" --rest true --seconds 3 --settle 7) ;;
    placement) limit=480 run=("$here/placement.py" "$FLOTILLA" --megabytes 500 --seconds 15) ;;
    pipelines) limit=180 run=("$here/pipelines.py" "$FLOTILLA") ;;
    transactions) limit=120 run=("$here/transactions.py" "$data") ;;
    backups) limit=540 run=("$here/backups.py" "$data" data 2) ;;
    cut) limit=300 run=("$here/backups.py" "$data" pause) ;;
    tls) limit=240 run=("$here/access.py" "$data") ;;
    restart) limit=300 run=("$here/restart.py" "$FLOTILLA" "$data/node" 100 1024 3072) ;;
    scrape) limit=180 run=("$here/scrape.py" "$FLOTILLA") ;;
    breadth) limit=1200 run=("$here/breadth.py" "$FLOTILLA") ;;
    collections) limit=1200 run=("$here/large_collections.py" "$data") ;;
    deletes) limit=900 run=("$here/sustained.py" "$FLOTILLA" puts delete --gb 3 --settle-seconds 10) ;;
    cloud) limit=900 run=("$here/sustained.py" "$FLOTILLA" cloud --seconds 10 --load-seconds 180 --settle-seconds 20
        --kvrocks kvrocks) ;;
    library) limit=900 run=(env RUNTIMES=current-thread CPUS="0,1" ROUNDS=3 SECONDS_EACH=1 IDLE=3 "$here/raft.sh" writers batches groups) ;;
    library-real) limit=3000 run=(env RUNTIMES=current-thread CPUS="0,1" ROUNDS=3 DATA="$data" "$here/raft.sh" real real_groups) ;;
    *) echo "unknown section $1: use ${defaults[*]}, deletes, cloud, library or library-real" >&2 && exit 2 ;;
    esac
}

describe_machine() {
    date -u
    echo "$(nproc) CPUs:$(grep -m1 'model name' /proc/cpuinfo | cut -d: -f2)"
    grep MemTotal /proc/meminfo
    uname -srm
    df -hT "$out"
    local program
    for program in "$FLOTILLA" "${ETCD:-etcd}" valkey-server kvrocks postgres redis-benchmark node ruby sidekiq; do
        echo "${program##*/}: $("$program" --version 2>&1 | sed -n 1p)"
    done
    echo "bullmq: $(node -p 'require("bullmq/package.json").version' 2>/dev/null || echo not found)"
}

# Kills the processes that the current section has left, and deletes its data. `timeout` gives them a process group.
clean_up() {
    [ -z "$group" ] || kill -KILL -- "-$group" 2>/dev/null || true
    group=
    rm -rf "$data"
}

[ $# -ge 2 ] || { echo "usage: $0 BINARY DIRECTORY [SECTION...]" >&2 && exit 2; }
[ -x "$1" ] || { echo "$1 is not an executable file" >&2 && exit 2; }
FLOTILLA=$(realpath "$1") out=$(mkdir -p "$2" && realpath "$2")
shift 2
[ $# -gt 0 ] || set -- "${defaults[@]}"
data=$(mktemp -d "$out/data.XXXXXX") group='' failed=()
trap clean_up EXIT
chmod go+x "$data" # Under root, PostgreSQL runs as another user.
for section in "$@"; do select_section "$section"; done
target=$here/../../target
export FLOTILLA PYTHONUNBUFFERED=1 NODE_PATH=${NODE_PATH:-$target/tools/node-clients/node_modules:$target/pg/node_modules}
describe_machine | tee -a "$out/machine.txt"

for section in "$@"; do
    select_section "$section"
    mkdir -p "$data"
    sync # The previous section's writes must not delay this one's.
    printf '%s %-13s' "$(date -u +%T)" "$section"
    echo "# ${run[*]} (load average $(cut -d' ' -f1 /proc/loadavg))" >"$out/$section.txt"
    began=$SECONDS status=0
    TMPDIR=$data timeout --kill-after=20 "$limit" "${run[@]}" >>"$out/$section.txt" 2>&1 &
    group=$!
    wait "$group" || status=$?
    clean_up
    case $status in
    0) result=ok ;;
    124) result="TIMED OUT" failed+=("$section") ;;
    *) result="FAILED with exit code $status" failed+=("$section") ;;
    esac
    printf '%4d s  %s\n' $((SECONDS - began)) "$result"
    echo "# $result after $((SECONDS - began)) s" >>"$out/$section.txt"
done
[ ${#failed[@]} = 0 ] || { echo "These sections failed: ${failed[*]}. Their output is in $out." >&2 && exit 1; }
