#!/bin/sh
# Builds DIR/election-app for the election matrix, with the SDK of CHECKOUT or else this one.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "${1:?usage: build-election-app.sh DIR [CHECKOUT]}/classes"
sdk=${2:-$here/../..}/sdk/java/src/main/java/dev/tenure
app=$here/src/test/java/dev/tenure
out=$1
# Strings are joined without invokedynamic, whose first use takes seconds on a busy machine.
javac -J-XX:TieredStopAtLevel=1 -XDstringConcat=inline --release 17 -encoding UTF-8 -d "$out/classes" "$sdk"/*.java \
    "$app/ElectionApp.java" "$app/FaultyWork.java" "$app/FullHeap.java"
cat >"$out/election-app" <<'SCRIPT'
#!/bin/sh
heap=64m
[ "${5:-}" != full-heap ] || heap=32m
exec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC "-Xmx$heap" -cp "$(dirname "$0")/classes" dev.tenure.ElectionApp "$@"
SCRIPT
chmod +x "$out/election-app"
