#!/bin/sh
# Runs a command in a new network namespace that has only loopback, so that test suites can run side by side.
# Without the permission or the tools for that, the command runs in the network of this machine.
set -eu
PATH=$PATH:/usr/sbin
if unshare --net ip link set lo up 2>/dev/null; then
    exec unshare --net sh -c 'ip link set lo up && exec "$@"' own-network "$@"
fi
echo "other programs on this machine can disturb these tests: a network namespace needs root and iproute2" >&2
exec "$@"
