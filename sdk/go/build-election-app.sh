#!/bin/sh
# Builds DIR/election-app for the election matrix, with the SDK of CHECKOUT or else this one.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "${1:?usage: build-election-app.sh DIR [CHECKOUT]}/source"
out=$(cd "$1" && pwd)
sdk=$(cd "${2:-$here/../..}/sdk/go" && pwd)
# shellcheck source=/dev/null
. "$here/toolchain.sh"
cp "$here"/internal/electionapp/*.go "$out/source"
printf 'module election-app\ngo 1.24\nrequire tenure.dev/sdk/go v0.0.0\nreplace tenure.dev/sdk/go => "%s"\n' "$sdk" \
    >"$out/source/go.mod"
go -C "$out/source" build -o "$out/election-app" .
