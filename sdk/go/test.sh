#!/bin/sh
# Runs all tests beside real replicas. Arguments go to `go test`. TENURE_BIN_DIR names the folder of `tenured`.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
. "$here/toolchain.sh"
if gofmt -l "$here" | grep .; then
    echo "These files are not formatted: run gofmt -w on them." >&2
    exit 1
fi
if grep -rnE --include='*_test.go' '\.Skip(f|Now)?\(' "$here"; then
    echo "No test may be skipped: one that cannot run must fail." >&2
    exit 1
fi
TENURED=$(cd "${TENURE_BIN_DIR:-$here/../../target/debug}" && pwd)/tenured
export TENURED
exec "$here/../../sdk-tests/own-network.sh" python3 "$here/../../sdk-tests/replicas.py" \
    go -C "$here" test -vet=off -count=1 -parallel=8 -timeout=5m "$@" ./...
