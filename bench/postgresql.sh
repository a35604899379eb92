#!/usr/bin/env bash
# Measures PostgreSQL failover, address moves and fencing, as docs/contributing/benchmarks.md describes. It needs root.
#
#     [TENURE_BIN_DIR=target/debug] [ETCD=PROGRAM] bench/postgresql.sh failover|faults|address|moves|fence [COUNT]
set -euo pipefail
cd "$(dirname "$0")/.."
declare -A counts=([failover]=3 [faults]=20 [address]=50 [moves]=20 [fence]=20)
what=${1:-none}
count=${2:-${counts[$what]:-}}
if [[ -z ${counts[$what]:-} || ! $count =~ ^[1-9][0-9]*$ ]]; then
    echo "usage: $0 failover|faults|address|moves|fence [COUNT]" >&2
    exit 2
fi
# shellcheck source=../tests/postgresql/lab.sh
. tests/postgresql/lab.sh

case $what in
    fence) apart bench-fence python -um measure_fence "$count" ;;
    address | moves) apart "bench-$what" python -um measure_address "$what" "$count" ;;
    *)
        ETCD=${ETCD:-$(bench/install-etcd.sh "$out/etcd")}
        "$ETCD" --version | sed -n 1p
        apart "bench-$what-etcd" python -um measure_patroni "$what" "$count" "$ETCD" | sed -u 's/^/etcd:   /' &
        status=0
        apart "bench-$what" python -um measure_patroni "$what" "$count" | sed -u 's/^/Tenure: /' || status=1
        wait $! && exit $status
        ;;
esac
