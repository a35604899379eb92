#!/usr/bin/env bash
# Installs the packaged server and CLI as `cargo install` does without --locked, with the newest dependencies that the
# manifests allow. Then it acquires a lease. `.ci/run crates` makes the packages, and passes their files as arguments.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
: "${1:?name the .crate files, or use .ci/run crates}"
# Outside the checkout, none of our settings for cargo apply.
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# Our crates are not published, so each package finds the others here.
echo '[patch.crates-io]' >"$scratch/patches.toml"
for file; do
    name=$(basename "${file%-*}")
    mkdir "$scratch/$name"
    tar --extract --touch --strip-components 1 --exclude Cargo.lock --file "$file" --directory "$scratch/$name"
    echo "$name.path = '$scratch/$name'" >>"$scratch/patches.toml"
done
cd "$scratch"
for name in tenure-server tenure-cli; do
    CARGO_PROFILE_DEV_DEBUG=false cargo install --quiet --debug --config "$scratch/patches.toml" --path "$name" \
        --root "$scratch" --target-dir "$target/crates"
done

unset "${!TENURE_@}"
# A new network guarantees that the default ports lead to this server.
PATH=$scratch/bin:$PATH:/usr/sbin unshare --net --map-root-user bash -euo pipefail <<'TEST'
ip link set lo up
tenured dev >dev.log 2>&1 &
trap 'kill $!; wait; cat dev.log' EXIT
timeout 60 sh -c 'until tenure cluster health; do sleep 1; done'
tenure acquire job --holder installed --duration 600s
tenure get job | grep installed
TEST
echo "1 passed, 0 failed"
