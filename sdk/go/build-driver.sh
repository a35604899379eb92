#!/bin/sh
# Builds DIR/driver for the suite of behaviour, with the SDK of CHECKOUT or else this one.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "${1:?usage: build-driver.sh DIR [CHECKOUT]}/source"
out=$(cd "$1" && pwd)
sdk=$(cd "${2:-$here/../..}/sdk/go" && pwd)
# shellcheck source=/dev/null
. "$here/toolchain.sh"
cp "$here"/internal/driver/*.go "$out/source"
printf 'module driver\ngo 1.24\nrequire tenure.dev/sdk/go v0.0.0\nreplace tenure.dev/sdk/go => "%s"\n' "$sdk" \
    >"$out/source/go.mod"
go -C "$out/source" build -o "$out/driver" .
