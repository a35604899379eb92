#!/usr/bin/env bash
# Follows the quick start, the tutorial and the Compose commands of the README, in a copy of the sources.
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
built=$(dirname "$0")/built
mkdir -p target/debug/examples
case "$*" in
"build --quiet --bin tenured --bin tenure") ln -sf "$built/tenured" "$built/tenure" target/debug ;;
"build --quiet --example scheduler") ln -sf "$built/examples/scheduler" target/debug/examples ;;
*) echo "tests/tutorial/test.sh does not know: cargo $*" && exit 1 ;;
esac
CARGO
    chmod +x "$scratch/bin/cargo"
    ln -s "$TENURE_BIN_DIR" "$scratch/bin/built"
    PATH=$scratch/bin:$PATH
fi

cd "$scratch/sources"
tests/tutorial/quick-start.sh docs/quick-start.md
python3 -B tests/tutorial/follow.py README.md
must "the cluster of the README cannot be removed" docker compose down --volumes
python3 -B tests/tutorial/follow.py docs/tutorial.md
echo "3 passed, 0 failed"
