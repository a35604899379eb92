#!/bin/sh
# Builds DIR/candidate for the chaos scenario.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "${1:?usage: build-candidate.sh DIR}/classes"
javac -J-XX:TieredStopAtLevel=1 --release 17 -encoding UTF-8 -d "$1/classes" \
    "$here"/src/main/java/dev/tenure/*.java "$here/src/test/java/dev/tenure/Candidate.java"
cat >"$1/candidate" <<'SCRIPT'
#!/bin/sh
exec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx64m -cp "$(dirname "$0")/classes" dev.tenure.Candidate "$@"
SCRIPT
chmod +x "$1/candidate"
