#!/bin/sh
# Builds DIR/driver for the suite of behaviour, with the SDK of CHECKOUT.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=toolchain.sh
. "$here/toolchain.sh"
folder=${1:?usage: build-driver.sh DIR [CHECKOUT]}
sdk=${2:-$here/../..}/sdk/js
rm -rf "$folder/js"
mkdir -p "$folder/js/test"
cp -R "$sdk/package.json" "$sdk/index.js" "$sdk/src" "$folder/js"
cp "$here/test/driver.js" "$folder/js/test"
ln -sf "$(command -v node)" "$folder/js/node"
cat >"$folder/driver" <<'SCRIPT'
#!/bin/sh
folder=$(dirname "$0")/js
exec "$folder/node" "$folder/test/driver.js"
SCRIPT
chmod +x "$folder/driver"
