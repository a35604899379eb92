#!/usr/bin/env bash
# Builds DIR/election-app and DIR/election-app-asyncio for the election matrix, with the SDK of CHECKOUT or this one.
set -euo pipefail
mkdir -p "${1:?usage: build-election-app.sh DIR [CHECKOUT]}"
dir=$(cd "$1" && pwd)
here=$(cd "$(dirname "$0")" && pwd)
sources=$(cd "${2:-$here/../..}/sdk/python/src" && pwd)
python=$("${PYTHON:-python3}" -c 'import sys; print(sys.executable)')
write() {
    printf '#!/usr/bin/env bash\nPYTHONPATH=%q PYTHONPYCACHEPREFIX=%q exec %q -S %q %q "$@"\n' \
        "$sources" "$dir/cache" "$python" "$here/tests/election_app.py" "$2" >"$dir/$1"
    chmod +x "$dir/$1"
}
write election-app threads
write election-app-asyncio asyncio
# This fills the cache of bytecode, or else each application would compile the same modules.
env -u PYTHONDONTWRITEBYTECODE PYTHONPATH="$sources" PYTHONPYCACHEPREFIX="$dir/cache" "$python" -S -c 'import tenure'
