#!/usr/bin/env bash
# Runs the process tests of cron, shards and exec of each release against this build (docs/contributing/testing.md).
#
#     [TENURE_BIN_DIR=target/debug] commands.sh [RELEASE...] [MODULE::[TEST]...]    runs all, or those that are named
#
# It needs the history of git, cargo, Python 3.11, libfaketime and root, and builds below the target folder.
set -euo pipefail

exec python3 -B "$(dirname "$0")/programs/own_commands.py" "$@"
