#!/bin/sh
# Builds DIR/driver for the suite of behaviour, with the SDK of CHECKOUT or else this one.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "${1:?usage: build-driver.sh DIR [CHECKOUT]}/classes"
# Strings are joined without invokedynamic, whose first use takes seconds of a scene on a busy machine.
javac -J-XX:TieredStopAtLevel=1 -XDstringConcat=inline --release 17 -encoding UTF-8 -d "$1/classes" \
    "${2:-$here/../..}"/sdk/java/src/main/java/dev/tenure/*.java "$here/src/test/java/dev/tenure/Driver.java"
# The JVM keeps its own settings for the cache of names, as it does in the programs of users.
cat >"$1/driver" <<'SCRIPT'
#!/bin/sh
exec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx64m -cp "$(dirname "$0")/classes" dev.tenure.Driver
SCRIPT
chmod +x "$1/driver"
