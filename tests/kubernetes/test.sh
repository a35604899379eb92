#!/usr/bin/env bash
# Runs the real programs of Kubernetes with their Leases in Tenure. Arguments go to main.py.
# It needs root, a built tenured and tenure, haproxy, ip and nft, and Kubernetes and etcd on the PATH.
set -euo pipefail
cd "$(dirname "$0")/../.."

# The test gets a network, mounts, a host name and processes of its own. All of them end with it.
apart=(unshare --net --mount --uts --pid --fork --kill-child --mount-proc)
if [ "$(id -u)" != 0 ] || ! "${apart[@]}" true; then
    exec .ci/skip kubernetes "it needs root, and the right to make namespaces"
fi

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
venv=$target/kubernetes/venv
if ! cmp -s tests/kubernetes/requirements.txt "$venv/requirements.txt"; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --no-compile --disable-pip-version-check --requirement tests/kubernetes/requirements.txt
    cp tests/kubernetes/requirements.txt "$venv/"
fi

PATH=$(realpath "${TENURE_BIN_DIR:-$target/debug}"):$PATH:/usr/sbin
rm -rf "$target/kubernetes/logs"
PYTHONPATH=$PWD/sdk-tests exec "${apart[@]}" "$venv/bin/python" -u tests/kubernetes/main.py --logs "$target/kubernetes/logs" "$@"
