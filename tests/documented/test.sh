#!/usr/bin/env bash
# Checks what the latest release's user docs show against this build. Arguments go to pytest.
#
#     [TENURE_BIN_DIR=target/debug] test.sh [-k java]
#
# It needs a JDK, curl, grpcurl, helm, ip, jq, patch and pkill. `.ci/run documented` installs them.
set -euo pipefail
cd "$(dirname "$0")/../.."
root=$PWD target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
out=$target/documented
mkdir -p "$out"
TENURE_BIN_DIR=$(realpath -m "${TENURE_BIN_DIR:-$target/debug}")
export TENURE_BIN_DIR CARGO_TARGET_DIR=$target CLASSPATH=$out/classes PYTHONDONTWRITEBYTECODE=1 no_proxy='*'

# .ci/run provides cargo's report on the libraries, because another step may hold cargo's lock.
if [ -z "${TENURE_BUILD_MESSAGES:-}" ]; then
    export TENURE_BUILD_MESSAGES=$out/libraries.json
    cargo build --locked --workspace --lib --examples --bin tenure --bin tenured \
        --message-format json-render-diagnostics >"$TENURE_BUILD_MESSAGES"
fi

for here in "$root"/sdk/{go,js}; do
    # shellcheck source=/dev/null
    . "$here/toolchain.sh"
done
rm -rf "$CLASSPATH"
find sdk/java/src/main/java -name '*.java' -exec javac -J-XX:TieredStopAtLevel=1 -encoding UTF-8 -d "$CLASSPATH" {} +

mapfile -t grpc < <(grep -E '^(grpcio|googleapis)' tests/web/requirements.txt)
"$out/venv/bin/pip" --version >/dev/null 2>&1 || python3 -m venv --clear "$out/venv"
"$out/venv/bin/pip" install --quiet --disable-pip-version-check --constraint sdk/python/tests/requirements.txt \
    ./sdk/python "${grpc[@]}" APScheduler celery Django fastapi mypy pytest pytest-xdist PyYAML tooz uvicorn

cd tests/documented
# The checks mostly wait, so there are more workers than cores.
exec "$root/sdk-tests/own-network.sh" "$out/venv/bin/pytest" -n 4 --dist worksteal "$@"
