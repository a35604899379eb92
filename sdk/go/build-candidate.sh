#!/bin/sh
# Builds DIR/candidate for the chaos scenario.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "${1:?usage: build-candidate.sh DIR}"
. "$here/toolchain.sh"
go -C "$here" build -o "$(cd "$1" && pwd)/candidate" ./internal/candidate
