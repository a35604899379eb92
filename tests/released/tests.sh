#!/usr/bin/env bash
# Runs the SDK tests and examples of each release against the present SDKs and server (docs/contributing/releases.md).
#
#     [TENURE_BIN_DIR=target/debug] tests.sh [SDK...]    tests all SDKs, or those that are named
#
# It needs the history of git, cargo, Python 3.11 and a JDK, and installs the rest below the target folder.
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd)
for here in "$root/sdk/go" "$root/sdk/js"; do
    # shellcheck source=/dev/null
    . "$here/toolchain.sh"
done
exec python3 -B "$root/tests/released/programs/own_tests.py" "$@"
