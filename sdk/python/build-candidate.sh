#!/usr/bin/env bash
# Leaves DIR/candidate, which runs examples/candidate.py with the sources of this folder.
set -euo pipefail
dir=${1:?usage: build-candidate.sh DIR}
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "$dir"
printf '#!/usr/bin/env bash\nPYTHONPATH=%q exec python3 %q "$@"\n' "$here/src" "$here/examples/candidate.py" >"$dir/candidate"
chmod +x "$dir/candidate"
