#!/usr/bin/env bash
# Adds Patroni's keys and the fence's SQL of this build to tests/data/COMMIT (docs/contributing/releases.md).
#
#     [TENURE_BIN_DIR=target/debug] record.sh COMMIT
set -euo pipefail
cd "$(dirname "$0")/../.."
release=${1:?name the commit of the release}
# shellcheck source=lab.sh
. tests/postgresql/lab.sh
apart record python tests/postgresql/stored.py "$release"
