#!/usr/bin/env bash
# Fails if something that a release offers to programs has gone or changed (docs/contributing/releases.md).
#
#     [TENURE_BIN_DIR=target/debug] programs.sh [KIND...]    checks all kinds, or those that are named
#     programs.sh --record RELEASE                           checks, and then adds these sources as a release
#
# It needs cargo, Python 3.11, a JDK and Node.js, and installs the rest below the target folder.
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd)
venv=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")/released-tools
"$venv/bin/pip" --version >/dev/null 2>&1 || python3 -m venv --clear "$venv"
"$venv/bin/pip" install --quiet --disable-pip-version-check buf-bin==1.75.0 griffe==2.4.1 pyyaml==6.0.5
here=$root/sdk/go
# shellcheck source=/dev/null
. "$here/toolchain.sh"
export PATH=$venv/bin:$PATH PYTHONPATH=$root/sdk-tests PYTHONDONTWRITEBYTECODE=1
"$venv/bin/python" -m unittest discover --quiet --start-directory "$root/tests/released/programs"
cargo fetch --locked --quiet --manifest-path "$root/Cargo.toml"
exec "$root/sdk-tests/own-network.sh" "$venv/bin/python" "$root/tests/released/programs/main.py" "$@"
