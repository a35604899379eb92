#!/bin/sh
# Runs all tests beside real replicas. Arguments go to `node --test`. TENURE_BIN_DIR names the folder of `tenured`.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
. "$here/toolchain.sh"
if grep -rnE '\.(skip|todo)\(|\b(skip|todo):' "$here/test"; then
    echo "No test may be skipped: one that cannot run must fail." >&2
    exit 1
fi
TENURED=$(cd "${TENURE_BIN_DIR:-$here/../../target/debug}" && pwd)/tenured
export TENURED
exec "$here/../../sdk-tests/own-network.sh" python3 "$here/../../sdk-tests/replicas.py" \
    node --test --test-reporter=spec --test-timeout=300000 "$@" "$here"/test/*.test.js
