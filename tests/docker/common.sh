# The tests in this folder source this file. It has their base image, their containers, and their way of cleaning up.
#
# TENURE_BIN_DIR names the folder of tenured and tenure. Without it, they are built.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
[ -z "${TENURE_BIN_DIR:-}" ] || TENURE_BIN_DIR=$(realpath "$TENURE_BIN_DIR")
cd "$root"
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
scratch=$(mktemp -d)
# The ids of the containers that this test has started, by host name, and the id of their network.
declare -A containers=()
network=

say() { printf '[%3ds] %s\n' "$SECONDS" "$*"; }
fail() {
    say "FAILED: $*" >&2
    exit 1
}
# skip NAME REASON ends the test, because the machine lacks an engine or a privilege. NAME stands for what it lacks.
skip() {
    "$root/.ci/skip" "$1" "$2 (${0##*/}${part:+ $part})"
    exit 0
}

# alone NAME COMMAND... runs a command that makes something which the tests share. They may run at the same time.
alone() {
    local lock
    mkdir -p "$target"
    exec {lock}>"$target/docker-tests-$1.lock"
    flock "$lock"
    "${@:2}"
    flock --unlock "$lock"
    exec {lock}>&-
}

# must WHAT COMMAND... runs the command. If that fails, it shows the output and fails the test with the text WHAT.
must() { within 0 "$@"; }

# within SECONDS WHAT COMMAND... repeats the command until it succeeds. Its last output stays in $scratch/last.
within() {
    local end=$((SECONDS + $1)) what=$2
    shift 2
    until "$@" >"$scratch/last" 2>&1; do
        [ "$SECONDS" -lt "$end" ] || { cat "$scratch/last" >&2; fail "$what"; }
        sleep 0.2
    done
}

# A test that has more to remove replaces this function. Its argument is the exit code.
clean_up_test() { :; }

clean_up() {
    local status=$? host
    trap - EXIT INT TERM
    clean_up_test "$status"
    if [ "$status" -ne 0 ]; then
        for host in "${!containers[@]}"; do
            echo "--- the last lines that $host has logged"
            docker logs --tail 20 "${containers[$host]}" || true
            on "$host" journalctl --quiet --unit tenured --lines 20 2>/dev/null || true
        done >&2
    fi
    remove_containers || true
    [ -z "$network" ] || docker network rm "$network" >/dev/null || true
    rm -rf "$scratch"
    exit "$status"
}
trap clean_up EXIT
trap 'exit 130' INT TERM

remove_containers() {
    [ "${#containers[@]}" = 0 ] || docker rm --force --volumes "${containers[@]}" >/dev/null
    containers=()
}

need_docker() {
    command -v docker >/dev/null || skip docker "there is no docker command"
    timeout 20 docker info >/dev/null 2>&1 || skip docker "no Docker engine answers"
}

need_programs() {
    [ -z "${TENURE_BIN_DIR:-}" ] || return 0
    cargo build --locked --bin tenured --bin tenure --bin example-service
    TENURE_BIN_DIR=$target/debug
}

# need_command COMMAND [PACKAGE] installs a package of Debian, unless its command is there.
need_command() {
    ! command -v "$1" >/dev/null || return 0
    "$root/sdk-tests/need-packages.sh" "${2:-$1}" || fail "$1 is missing"
}

# Sets base_image to a Debian of this machine's release, made by debootstrap from this machine's package mirror. The
# image stays in the engine between runs, because making it takes a minute or more. Arguments name other packages
# and another release.
need_base_image() { alone image make_base_image "$@"; }
make_base_image() {
    local usual=systemd,systemd-sysv,openssh-server,openssh-client,ca-certificates,procps,curl,jq,logrotate,needrestart
    local packages=${1:-$usual}
    local codename mirror
    codename=$(. /etc/os-release && echo "${VERSION_CODENAME:-unknown}")
    base_image="tenure-test-base:${2:-$codename}-$(sha256sum <<<"$packages" | cut -c -8)"
    ! docker image inspect "$base_image" >/dev/null 2>&1 || return 0
    say "making $base_image by debootstrap"
    [ "$(id -u)" = 0 ] || skip root "debootstrap needs root"
    need_command debootstrap
    # The sources of apt come in two formats, and the files of either may be missing.
    mirror=$(cat /etc/apt/sources.list /etc/apt/sources.list.d/*.list 2>/dev/null |
        sed -nE 's/^deb +(\[[^]]*\] +)?([^ ]+) +'"$codename"' .*/\2/p' | head -n 1) || true
    [ -n "$mirror" ] || mirror=$(cat /etc/apt/sources.list.d/*.sources 2>/dev/null |
        sed -nE 's/^URIs: *([^ ]+).*/\1/p' | head -n 1) || true
    [[ $mirror != mirror+file:* ]] || mirror=$(awk '/^http/ { print $1; exit }' "${mirror#*:}")
    [ -n "$mirror" ] || fail "this machine's package mirror is not known"
    timeout 900 debootstrap --variant=minbase --include="$packages" "${2:-$codename}" "$scratch/root" "$mirror" \
        >"$scratch/debootstrap.log" 2>&1 || {
        tail -n 5 "$scratch/debootstrap.log" >&2
        fail "debootstrap failed"
    }
    echo 'Dpkg::Use-Pty "false";' >"$scratch/root/etc/apt/apt.conf.d/no-progress"
    # Without lists of packages, apt starts in a fraction of the time. Each machine makes an id of its own.
    find "$scratch/root/var/cache/apt" "$scratch/root/var/lib/apt/lists" -type f -delete
    : >"$scratch/root/etc/machine-id"
    tar -C "$scratch/root" -c . | docker import - "$base_image" >/dev/null
    rm -rf "$scratch/root"
}

# Sets debs to a folder with tenure.deb and tenure-new.deb, which has the same programs, a higher version and another
# sample configuration. They are made again only if something that goes into them has changed.
need_debs() { alone debs make_debs; }
make_debs() {
    local inputs
    debs=$target/test-debs
    inputs=$(find "$TENURE_BIN_DIR"/{tenured,tenure} packaging/{deb,systemd} Cargo.toml CHANGELOG.md \
        -follow -type f -printf '%p %s %T@\n' | sort)
    [ "$inputs" != "$(cat "$debs/inputs" 2>/dev/null)" ] || return 0
    need_command dpkg-shlibdeps dpkg-dev
    say "making the packages"
    rm -rf "$debs" && mkdir -p "$debs"
    must "the package cannot be made" packaging/deb/build.sh "$TENURE_BIN_DIR" "$debs/tenure.deb" --fast
    dpkg-deb --raw-extract "$debs/tenure.deb" "$scratch/new"
    sed -i 's/^Version: .*/&+new/' "$scratch/new/DEBIAN/control"
    echo "# The sample has changed." >>"$(find "$scratch/new" -name tenured.toml)"
    rm "$scratch/new/DEBIAN/md5sums"
    dpkg-deb --root-owner-group -Znone --build "$scratch/new" "$debs/tenure-new.deb" >/dev/null
    echo "$inputs" >"$debs/inputs"
}

# start_container HOST ARGUMENT... starts a container on the test's network, from which nothing else can be reached.
start_container() {
    [ -n "$network" ] || network=$(docker network create --internal "tenure-test-${scratch##*.}")
    containers[$1]=$(docker create --hostname "$1" --network "$network" --network-alias "$1" "${@:2}") &&
        docker start "${containers[$1]}" >/dev/null
}

# on HOST COMMAND... runs a command in a container.
on() { timeout 300 docker exec "${containers[$1]}" "${@:2}"; }

# Starts a container with systemd and sshd for each host name. systemd needs SYS_ADMIN for the mounts that confine a
# service, and must write to the container's own control group. A privileged container would also let it change the
# devices and kernel settings of this machine. Without SYS_PTRACE, needrestart overlooks the processes of other users.
start_machines() {
    local host end=$((SECONDS + 180))
    local boot='mount -o remount,bind,rw /sys/fs/cgroup/systemd 2>/dev/null || mount -o remount,bind,rw /sys/fs/cgroup
        mount --make-rshared /
        exec /sbin/init systemd.mask=timers.target systemd.mask=systemd-binfmt.service systemd.mask=getty.target'
    for host; do
        start_container "$host" --cap-add SYS_ADMIN --cap-add SYS_PTRACE --security-opt apparmor=unconfined \
            --cgroupns private --tmpfs /run --tmpfs /run/lock --env container=docker --workdir /root \
            "$base_image" sh -ec "$boot" ||
            skip systemd-container "the engine refuses a container for systemd"
    done
    for host; do
        until on "$host" systemctl is-active multi-user.target >/dev/null 2>&1; do
            [ "$(docker inspect -f '{{.State.Running}}' "${containers[$host]}")" = true ] ||
                skip systemd-container "systemd cannot run in a container here"
            [ "$SECONDS" -lt "$end" ] || fail "$host does not finish booting"
            sleep 0.2
        done
    done
}

# Copies both packages into the working directory of a machine.
give_debs() { tar -C "$debs" -c tenure.deb tenure-new.deb | docker exec -i "${containers[$1]}" tar -x; }
