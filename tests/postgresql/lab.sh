# Installs what the tests and benchmarks of PostgreSQL need, and defines `apart`. Scripts source it in the root folder.
# shellcheck shell=bash

namespaces=(unshare --net --mount --ipc --pid --fork --kill-child --mount-proc)
if [ "$(id -u)" != 0 ] || ! "${namespaces[@]}" true; then
    exec .ci/skip postgresql "it needs root, and the right to make namespaces"
fi
sdk-tests/need-packages.sh postgresql pgbouncer python3-venv haproxy iproute2 curl openssl golang-github-lib-pq-dev

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
out=$target/postgresql
programs=$(realpath "${TENURE_BIN_DIR:-$target/debug}")
umask 022
mkdir -p "$out"
(
    flock 9
    pip=("$out/venv/bin/pip" --quiet --disable-pip-version-check)
    if ! cmp -s tests/postgresql/requirements.txt "$out/venv/requirements.txt"; then
        # The user postgres can run Debian's Python, but perhaps not that of root.
        /usr/bin/python3 -m venv --clear "$out/venv"
        rm -rf "$out/wheels"
        # The guide installs these wheels again, in a network that leads nowhere.
        "${pip[@]}" wheel --use-pep517 --wheel-dir "$out/wheels" --requirement tests/postgresql/requirements.txt
        "${pip[@]}" install --no-index "$out"/wheels/*.whl
        cp tests/postgresql/requirements.txt "$out/venv/"
    fi
    if ! diff -rq -x __pycache__ sdk/python/src/tenure "$out"/venv/lib/*/site-packages/tenure >/dev/null 2>&1; then
        "${pip[@]}" install --no-index --no-build-isolation --force-reinstall sdk/python
    fi
    "$out/venv/bin/tenure-patroni" register >/dev/null
) 9>"$out/lock"

# apart NAME COMMAND... gives a command a network, mounts and processes of its own, all of which end with it. Its files
# stay in $out/NAME. What the user postgres needs is below /run/lab, because the checkout may be closed to that user.
apart() {
    local postgresql=(/usr/lib/postgresql/*/bin)
    rm -rf "${out:?}/$1"
    mkdir -m 1777 "$out/$1"
    # shellcheck disable=SC2016 # The inner shell expands them. It stays as the first process, which reaps orphans.
    env -i LANG=C.UTF-8 HOME=/run/lab/tmp TMPDIR=/run/lab/tmp TENURE_BIN_DIR=/run/lab/bin PYTHONDONTWRITEBYTECODE=1 \
        PATH="/run/lab/venv/bin:/run/lab/bin:${postgresql[-1]}:/usr/sbin:/usr/bin" \
        PYTHONPATH="$PWD/tests/postgresql:$PWD/sdk-tests" PIP_NO_INDEX=1 PIP_FIND_LINKS="$out/wheels" \
        setpriv --pdeathsig KILL "${namespaces[@]}" bash -euc '
            mount -t tmpfs -o mode=755 tmpfs /run
            mount -t tmpfs tmpfs /dev/shm
            mount --mkdir --bind "$1" /run/lab/venv
            mount --mkdir --bind "$2" /run/lab/bin
            mount --mkdir --bind "$3" /run/lab/tmp
            install -d -o postgres /run/postgresql
            ip link set lo up
            "${@:4}" || exit' apart "$out/venv" "$programs" "$out/$1" "${@:2}"
}
