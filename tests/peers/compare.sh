#!/usr/bin/env bash
# Flotilla beside others, in one run, alternating round by round. Prints one JSON line per measurement, and at the end
# Markdown tables with medians of the pairwise ratios.
#   tests/peers/compare.sh [BENCH...]         default: all of
#     etcd     puts and linearizable gets beside a three-node etcd: three processes each, fsync on, mutual TLS on (both for
#              clients and between nodes), native clients on both sides, one client = one outstanding request over 8 connections
#     probe    one client's put beside the physical path of it: client -> A -> B over QUIC, 4 KiB written with RWF_DSYNC, back
# Environment, with defaults:
#   DIR=target/compare   CLIENTS="1 64 256 1000"   OPS="put get"   SECONDS_EACH=8   ROUNDS=5   WARMUP=2
#   CONNECTIONS=8        of our clients, spread over the nodes; with 1, puts for other nodes' ranges are forwarded
#   RANGES="1 16"        of probe
#   TLS=1                0: etcd without TLS (ours always has it)
#   FLOTILLA             the binary, which is otherwise built; NO_BUILD=1: build nothing (the drivers must stand in PEERS)
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}
dir=${DIR:-$root/target/compare}; dir=$(mkdir -p "$dir" && cd "$dir" && pwd)
clients=${CLIENTS:-1 64 256 1000} ops=${OPS:-put get} seconds=${SECONDS_EACH:-8} rounds=${ROUNDS:-5} warmup=${WARMUP:-2}
connections=${CONNECTIONS:-8}
given=${FLOTILLA:-}
export FLOTILLA=${FLOTILLA:-$target/dist/flotilla}
peers=${PEERS:-$target/peers/release}
certs=$dir/flotilla
endpoints=127.0.0.1:7500,127.0.0.1:7510,127.0.0.1:7520
data="100,000 keys with values of 256 bytes (27 MB)"

cleanup() {
    bash "$here/etcd.sh" stop "$dir/etcd" || true
    bash "$here/flotilla.sh" stop "$certs" || true
}
trap cleanup EXIT

needs() { command -v "$1" >/dev/null || { echo "needs $1 ($2)" >&2; exit 1; }; }
note() { echo "$*" >&2; }

# run BENCH CASE SYSTEM ROUND FORMAT COMMAND...
run() {
    python3 "$here/report.py" run --bench "$1" --case "$2" --system "$3" --round "$4" --format "$5" -- "${@:6}"
}

# ours BENCH CASE SYSTEM ROUND OP CLIENTS [OPTION...]
ours() {
    run "$1" "$2" "$3" "$4" flotilla "$FLOTILLA" bench --endpoints "$endpoints" --ca "$certs/ca.crt" --cert "$certs/client.crt" \
        --key "$certs/client.key" --op "$5" --clients "$6" --connections "$connections" --keys 100000 --value-size 256 \
        --temporary=false --duration "${seconds}s" --warmup "${warmup}s" -o json "${@:7}"
}

# start_filled RANGES: starts Flotilla and writes every key once, so that every get finds its key.
start_filled() {
    bash "$here/flotilla.sh" start "$certs" "$1" >&2
    seconds=1 warmup=0 ours fill fill flotilla 1 put 256 --prefill >/dev/null
}

bench_etcd() {
    local scheme=https with=("$certs")
    [ "${TLS:-1}" = 1 ] || { scheme=http; with=(); }
    start_filled 16
    bash "$here/etcd.sh" start "$dir/etcd" ${with[@]+"${with[@]}"} >&2
    local op n round members=$scheme://127.0.0.1:2379,$scheme://127.0.0.1:2479,$scheme://127.0.0.1:2579
    # etcd's first run writes every key, so that both systems hold the same data.
    local title="etcd ($scheme), $data" prefill=--prefill
    for op in $ops; do for n in $clients; do for round in $(seq "$rounds"); do
        run "$title" "$op, $n clients" etcd "$round" peers "$peers/etcd-load" --endpoints "$members" ${with[@]+--certs "${with[@]}"} \
            --op "$op" --clients "$n" --connections 8 --keys 100000 --value-size 256 --duration "$seconds" --warmup "$warmup" $prefill
        ours "$title" "$op, $n clients" flotilla "$round" "$op" "$n"
        prefill=
    done; done; done
    bash "$here/etcd.sh" stop "$dir/etcd"
    bash "$here/flotilla.sh" stop "$certs"
}

bench_probe() {
    local round ranges
    for ranges in ${RANGES:-1 16}; do
        start_filled $ranges
        for round in $(seq "$rounds"); do
            run "probe, $data" "put, 1 client, $ranges range(s)" probe "$round" peers "$peers/path-probe" client --certs "$certs" --file "$dir/probe" \
                --duration "$seconds" --warmup "$warmup"
            # Over eight connections, as beside etcd: the client asks the leader of each key, as it asks A in the probe.
            ours "probe, $data" "put, 1 client, $ranges range(s)" flotilla "$round" put 1
        done
        bash "$here/flotilla.sh" stop "$certs"
    done
    rm -f "$dir/probe"
}

needs curl "Debian's curl"; needs python3 "Debian's python3"
if [ -z "${NO_BUILD:-}" ]; then
    needs protoc "Debian's protobuf-compiler and libprotobuf-dev"
    [ -n "$given" ] || (cd "$root" && cargo build --profile dist --quiet)
    (cd "$here" && cargo build --release --quiet --target-dir "$target/peers")
fi
[ $# -gt 0 ] || set -- etcd probe
bash "$here/flotilla.sh" certs "$certs"
for bench in "$@"; do
    note "== $bench ($(date -u +%H:%M:%S))"
    "bench_$bench"
done | tee "$dir/results.jsonl"
python3 "$here/report.py" table etcd=flotilla probe=flotilla <"$dir/results.jsonl" | tee "$dir/results.md" >&2
