#!/usr/bin/env bash
# Follows docs/tutorial.md on both kinds of cluster, and the README on that of Compose, each in a copy of the sources.
# It needs Docker with Compose, grpcurl and jq; `.ci/run tutorial` installs what is missing beside Docker.
#
#     [TENURE_BIN_DIR=target/debug] test.sh    `cargo build` only links to the programs that are built already
#     test.sh --build                          `cargo build` is the real one
set -euo pipefail
# shellcheck source=tests/docker/compose.sh
. "$(dirname "$0")/../docker/compose.sh"
unset TENURE_ENDPOINTS TENURE_URLS TENURE_CA TENURE_CERT TENURE_KEY TENURE_TOKEN_FILE CARGO_TARGET_DIR

mkdir "$scratch/sources" "$scratch/bin"
git ls-files -z --cached --others --exclude-standard | tar --null --files-from - --ignore-failed-read -c |
    tar -C "$scratch/sources" -x
if [ "${1:-}" != --build ]; then
    cat >"$scratch/bin/cargo" <<'CARGO'
#!/bin/sh
case "$*" in
"build --quiet --bin tenured") mkdir -p target/debug && ln -sf "$TENURE_BIN_DIR/tenured" target/debug ;;
"build --quiet --example scheduler")
    mkdir -p target/debug/examples && ln -sf "$TENURE_BIN_DIR/examples/scheduler" target/debug/examples ;;
*) echo "tests/tutorial/test.sh does not know: cargo $*" && exit 1 ;;
esac
CARGO
    chmod +x "$scratch/bin/cargo"
    PATH=$scratch/bin:$PATH
fi

cd "$scratch/sources"
follow=(python3 -B tests/tutorial/follow.py)
"${follow[@]}" README.md compose
must "the cluster of the README cannot be removed" docker compose down --volumes
"${follow[@]}" docs/tutorial.md compose

# In a network of its own, `tenured dev` has its usual ports whatever else runs here.
apart=(unshare --net --map-root-user)
"${apart[@]}" true || skip namespaces "the tutorial with tenured dev needs the right to make namespaces"
"${apart[@]}" sh -c 'ip link set lo up && exec "$@"' apart "${follow[@]}" docs/tutorial.md dev
echo "3 passed, 0 failed"
