#!/usr/bin/env bash
# Leaves DIR/driver, which runs tests/driver.py with the SDK of CHECKOUT, or with that of this folder.
set -euo pipefail
dir=${1:?usage: build-driver.sh DIR [CHECKOUT]}
here=$(cd "$(dirname "$0")" && pwd)
sources=$(cd "${2:-$here/../..}/sdk/python/src" && pwd)
python=$("${PYTHON:-python3}" -c 'import sys; print(sys.executable)')
mkdir -p "$dir"
printf '#!/usr/bin/env bash\nPYTHONPATH=%q PYTHONPYCACHEPREFIX=%q exec %q -S %q\n' \
    "$sources" "$(cd "$dir" && pwd)/cache" "$python" "$here/tests/driver.py" >"$dir/driver"
chmod +x "$dir/driver"
# A first run fills the cache of bytecode, or else each of many drivers would compile the same modules.
env -u PYTHONDONTWRITEBYTECODE "$dir/driver" </dev/null
