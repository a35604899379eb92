#!/bin/sh
# Runs all tests beside real replicas. An argument selects tests by name. TENURE_BIN_DIR names the folder of `tenured`.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
classes=$(mktemp -d)
trap 'rm -rf "$classes"' EXIT
javac -J-XX:TieredStopAtLevel=1 --release 17 -encoding UTF-8 -Xlint:all -Xdoclint:all,-missing -Werror \
    -d "$classes" "$here"/src/*/java/dev/tenure/*.java "$here"/src/main/java/dev/tenure/testing/*.java
TENURED=$(cd "${TENURE_BIN_DIR:-$here/../../target/debug}" && pwd)/tenured
export TENURED
"$here/../../sdk-tests/own-network.sh" python3 "$here/../../sdk-tests/replicas.py" \
    java -XX:TieredStopAtLevel=1 -Dsdk.dir="$here" -cp "$classes" dev.tenure.Runner "$@"
[ "$#" -gt 0 ] || "$here/test-maven.sh"
