#!/bin/sh
# Builds DIR/election-app for the election matrix, with the SDK of CHECKOUT or else this one.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "${1:?usage: build-election-app.sh DIR [CHECKOUT]}/classes"
# Strings are joined without invokedynamic, whose first use takes seconds on a busy machine.
javac -J-XX:TieredStopAtLevel=1 -XDstringConcat=inline --release 17 -encoding UTF-8 -d "$1/classes" \
    "${2:-$here/../..}"/sdk/java/src/main/java/dev/tenure/*.java "$here/src/test/java/dev/tenure/ElectionApp.java"
cat >"$1/election-app" <<'SCRIPT'
#!/bin/sh
exec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx64m -cp "$(dirname "$0")/classes" dev.tenure.ElectionApp "$@"
SCRIPT
chmod +x "$1/election-app"
