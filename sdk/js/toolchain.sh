# shellcheck shell=sh
# Puts `node` on the PATH, from conda-forge if the machine has none that the tests can use (Debian 12 has version 18).
# Scripts source this file after they set `here` to its folder.
if ! node --test-timeout=1 --eval '' >/dev/null 2>&1; then
    node_version=22.22.3
    node_folder=$(realpath -m "${CARGO_TARGET_DIR:-${here:?}/../../target}/sdk/node-$node_version")
    mkdir -p "${node_folder%/*}"
    (
        flock 9
        [ -x "$node_folder/bin/node" ] ||
            micromamba create --yes --quiet --channel conda-forge --prefix "$node_folder" "nodejs=$node_version" >&2
    ) 9>"$node_folder.lock" || {
        echo "Node.js 20.11 or later is missing, and micromamba cannot install it." >&2
        exit 1
    }
    export PATH="$node_folder/bin:$PATH"
fi
