#!/usr/bin/env bash
# Measures every figure of docs/performance.md. It needs an otherwise idle machine.
#
#     bench/performance.sh [PART...]
#
# The output of each part goes to target/tenure-bench/PART.txt. A part that fails does not stop the others.
set -euo pipefail
cd "$(dirname "$0")/.."
out=target/tenure-bench
parts=(compare guard timeouts standbys overload short-leases sharing kube)

bench() {
    echo "\$ tenure-bench $*"
    target/dist/tenure-bench --etcd-bin "$etcd" "$@"
}

measure_compare() { bench compare --seconds 2 --pairs 5; }
measure_guard() { bench --target tenure,etcd succession --kills 200; }
measure_sharing() { bench --start --seconds 2 sharing; }
measure_kube() { bench --seconds 2 kube; }

# `compare` leaves each system its default election timeout. Here, etcd gets that of Tenure.
measure_timeouts() {
    ETCD_ELECTION_TIMEOUT=150 ETCD_HEARTBEAT_INTERVAL=30 bench --secure --target tenure,etcd failover
}

measure_standbys() {
    bench reconnect --clients 10000
    bench reconnect --clients 10000 --no-standby
    bench reconnect --clients 20000
}

# The quota needs root.
measure_overload() {
    bench overload --clients 10000 --cpu 1.5 --stall-ms 4000
    bench --target tenure,etcd overload --cpu 1.5 --stall-ms 4000
    bench overload --cpu 2 --stall-ms 10000
    bench --target tenure,etcd overload
}

measure_short_leases() {
    bench terms --lease-ms 1000 --faults kill,restart,freeze,partition --times 20
    bench terms --lease-ms 2000 --faults freeze,partition --times 20
}

[ "$#" != 0 ] || set -- "${parts[@]}"
for part; do
    [[ " ${parts[*]} " == *" $part "* ]] || { echo "there is no part \"$part\": use ${parts[*]}" >&2 && exit 2; }
done
cargo build --locked --profile dist -p tenure-server -p tenure-cli -p tenure-bench
mkdir -p "$out"
etcd=$(bench/install-etcd.sh "$out/etcd")

failed=()
for part; do
    # A condition around the function would switch off its errexit.
    set +e
    (set -e && "measure_${part//-/_}") 2>&1 | tee "$out/$part.txt"
    # shellcheck disable=SC2181 # See above.
    [ "$?" = 0 ] || failed+=("$part")
    set -e
done
[ "${#failed[@]}" = 0 ] || { echo "these parts have failed: ${failed[*]}" >&2 && exit 1; }
