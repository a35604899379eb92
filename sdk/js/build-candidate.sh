#!/bin/sh
# Builds DIR/candidate for the chaos scenario.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "${1:?usage: build-candidate.sh DIR}/js"
cp -R "$here/package.json" "$here/index.js" "$here/src" "$here/test" "$1/js"
cat >"$1/candidate" <<'SCRIPT'
#!/bin/sh
exec node "$(dirname "$0")/js/test/candidate.js" "$@"
SCRIPT
chmod +x "$1/candidate"
