#!/usr/bin/env bash
# Runs real runners and workers of each release beside those of this build (docs/contributing/testing.md).
#
#     [TENURE_BIN_DIR=target/debug] runners.sh [RELEASE...]    tests all releases that have them, or those that are named
#
# It needs the history of git, cargo and Python 3.11, and builds below the target folder.
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd)
PYTHONPATH=$root/sdk-tests exec python3 -B "$root/tests/released/programs/old_runners.py" "$@"
