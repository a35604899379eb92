#!/usr/bin/env bash
# Builds the site, and tests it and the programs of its guides. Arguments go to pytest.
# A first argument --no-build skips the build, which the tests of the guides do not need.
# It needs chromium, grpcurl, jq, ip, nginx, a JDK, and built programs. It shares the packages of tests/web.
# test_stubs.py needs the packages that `.ci/run stubs` installs.
set -euo pipefail
cd "$(dirname "$0")/../.."

CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
if [ "${1:-}" = --no-build ]; then shift; else docs/site/build --no-cargo; fi
# shellcheck source=/dev/null
. sdk/go/toolchain.sh
exec tests/web/test.sh ../site "$@"
