#!/usr/bin/env bash
# Tests Patroni's store, the address and fencing with the real programs. It needs root, and installs the rest.
#
#     [TENURE_BIN_DIR=target/debug] test.sh [guide] [store] [address] [fence] [released] [upkeep] [commands]
#         [move] [nodes]
#
# A part has the test files that begin with its name. Each has namespaces of its own, and all run at once. `move` needs
# etcd and `nodes` takes minutes, so they run only when they are named.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=lab.sh
. tests/postgresql/lab.sh
[ $# != 0 ] || set -- guide store address fence released upkeep commands
[ -e /proc/net/if_inet6 ] || .ci/skip ipv6 "the address of an elected leader is tested with IPv4 alone"

files_of() { find tests/postgresql -maxdepth 1 -name "test_$1.py" -o -name "test_$1_*.py" | sort; }

part() {
    local more=() files
    mapfile -t files < <(files_of "$1")
    if [ "$1" = move ]; then
        ETCD=${ETCD:-$(bench/install-etcd.sh "$out/etcd")}
        more=("ETCD=$ETCD")
    elif [ "$1" = nodes ]; then
        git archive --output "$out/previous-sdk.tar" "$(tail -n 1 tests/releases | cut -d " " -f 1):sdk/python/src"
        more=("RELEASED_SDK=$out/previous-sdk.tar" "RELEASED_TENURED=$("$programs/previous-release")")
    elif [ "$1" = fence ]; then
        here=$PWD/sdk/go
        # shellcheck source=/dev/null
        . "$here/toolchain.sh"
        more=("GO=$(command -v go)" "GOCACHE=$(go env GOCACHE)")
    fi
    apart "$1" env "${more[@]}" python -m pytest -q -p no:cacheprovider --tb short --timeout 600 "${files[@]}"
}

declare -A pids
for name; do
    [ -n "$(files_of "$name")" ] || { echo "there is no part $name" >&2; exit 2; }
done
for name; do
    part "$name" >"$out/$name.log" 2>&1 &
    pids[$name]=$!
done
status=0
for name; do
    wait "${pids[$name]}" || { status=1; tail -n 20 "$out/$name"/{,guide/}*.log 2>/dev/null || true; }
    echo "== $name, with its files in $out/$name"
    cat "$out/$name.log"
done
exit $status
