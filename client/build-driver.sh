#!/bin/sh
# Makes DIR/driver for the suite of behaviour from the example sdk-driver, which `cargo build --examples` has built.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
folder=${1:?usage: build-driver.sh DIR}
example=${TENURE_BIN_DIR:-$here/../target/debug}/examples/sdk-driver
if [ ! -x "$example" ]; then
    echo "$example is missing: run \`cargo build --bins --examples\`, or set TENURE_BIN_DIR." >&2
    exit 1
fi
mkdir -p "$folder"
cp -f "$example" "$folder/driver"
