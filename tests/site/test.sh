#!/usr/bin/env bash
# Builds the site, and tests it and the programs of its guides. Arguments go to pytest.
# It needs chromium, grpcurl, jq, ip, a JDK, and built programs. It shares the packages of tests/web.
set -euo pipefail
cd "$(dirname "$0")/../.."

CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
docs/site/build --no-cargo
# shellcheck source=/dev/null
. sdk/go/toolchain.sh
exec tests/web/test.sh ../site "$@"
