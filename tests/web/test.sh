#!/usr/bin/env bash
# Tests the HTTP API and the web console against real replicas. Arguments go to pytest.
# It needs chromium, nginx, haproxy, curl, jq, ip, openssl and a built tenured.
# RENEW_SCREENSHOTS=1 also writes the pictures in docs/console.
set -euo pipefail
cd "$(dirname "$0")/../.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
venv=$target/web/venv
mkdir -p "$target/web"
# The tests of the site use these packages too, and may run at the same time.
(
    flock 9
    if ! cmp -s tests/web/requirements.txt "$venv/requirements.txt"; then
        python3 -m venv --clear "$venv"
        "$venv/bin/pip" install --quiet --no-compile --requirement tests/web/requirements.txt
        cp tests/web/requirements.txt "$venv/"
    fi
) 9>"$venv.lock"

TENURE_BIN_DIR=$(realpath "${TENURE_BIN_DIR:-$target/debug}")
export TENURE_BIN_DIR CARGO_TARGET_DIR=$target HYPOTHESIS_STORAGE_DIRECTORY=$target/web/hypothesis no_proxy='*'
export TENURE_TEST_SEED=${TENURE_TEST_SEED:-0}
echo "TENURE_TEST_SEED=$TENURE_TEST_SEED"
cd tests/web
# Chromium fails its requests, even over loopback, with ERR_NETWORK_CHANGED whenever its machine gains or loses an
# address, as when Docker starts a container. So the tests get a network namespace of their own.
exec ../../sdk-tests/own-network.sh "$venv/bin/python" -m pytest "$@"
