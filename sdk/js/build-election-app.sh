#!/bin/sh
# Builds DIR/election-app for the election matrix, with the SDK of CHECKOUT.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=toolchain.sh
. "$here/toolchain.sh"
folder=${1:?usage: build-election-app.sh DIR [CHECKOUT]}
sdk=${2:-$here/../..}/sdk/js
rm -rf "$folder/js"
mkdir -p "$folder/js/test"
cp -R "$sdk/package.json" "$sdk/index.js" "$sdk/src" "$folder/js"
cp "$here/test/election-app.js" "$folder/js/test"
ln -sf "$(command -v node)" "$folder/js/node"
cat >"$folder/election-app" <<'SCRIPT'
#!/bin/sh
folder=$(dirname "$0")/js
[ "${5:-}" != full-heap ] || export NODE_OPTIONS=--max-old-space-size=48
exec "$folder/node" "$folder/test/election-app.js" "$@"
SCRIPT
chmod +x "$folder/election-app"
