#!/usr/bin/env bash
# Builds the wheel, installs it into a virtual environment, and tests it against real replicas.
#
#     [PYTHON=python3] [TENURE_BIN_DIR=target/debug] test.sh [--core]
#
# With --core it leaves out mypy, tooz and the frameworks, which need Python 3.11.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$here/../../target}")
TENURE_BIN_DIR=$(realpath -m "${TENURE_BIN_DIR:-$target/debug}")
python=${PYTHON:-python3}
out=$target/sdk/python/$("$python" -c 'import platform; print(platform.python_version())')
bin=$out/venv/bin
export TENURE_BIN_DIR PYTHONPYCACHEPREFIX=$out/pycache
unset PYTHONPATH PYTHONDONTWRITEBYTECODE
export TENURE_TEST_SEED=${TENURE_TEST_SEED:-0}
echo "TENURE_TEST_SEED=$TENURE_TEST_SEED"
cd "$here"

case ${1:-} in
    "") requirements=tests/requirements.txt ;;
    --core) requirements=tests/requirements-core.txt ;;
    *) echo "The only option is --core." >&2; exit 2 ;;
esac

"$bin/pip" --version >/dev/null 2>&1 || "$python" -m venv --clear "$out/venv"
"$bin/pip" install --quiet --no-compile -r "$requirements"
rm -rf "$out/dist"
"$bin/pip" wheel --quiet --no-deps --no-build-isolation --wheel-dir "$out/dist" .
"$bin/pip" install --quiet --no-index --force-reinstall "$out"/dist/*.whl

own_network=../../sdk-tests/own-network.sh
# The tests mostly wait, so there are more workers than cores.
pytest=("$own_network" "$bin/pytest" -q -p no:cacheprovider -p report_skips -n 3 --dist worksteal --timeout 180)
if [[ ${1:-} == --core ]]; then
    exec "${pytest[@]}" -m "not frameworks"
fi

"$bin/ruff" check --quiet --no-cache
"$bin/ruff" format --quiet --no-cache --diff src tests examples
"$bin/mypy" --cache-dir "$out/mypy"

cluster=("$own_network" "$bin/python" ../../sdk-tests/cluster.py)
tooz=(-- "$bin/python" tests/tooz_suite.py)
status=0
"${cluster[@]}" "${tooz[@]}" >"$out/tooz.log" 2>&1 &
echo "== tests"
"${pytest[@]}" || status=1
wait $! || status=1
echo "== tooz"
cat "$out/tooz.log"
# An election takes long on a busy machine, so nothing runs beside the kills.
echo "== tooz-with-kills"
"${cluster[@]}" --kill-raft-leader-every 5 "${tooz[@]}" || status=1
exit $status
