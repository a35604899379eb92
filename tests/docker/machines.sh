# The tests that follow the installation guide source this file. It has the machines that the guide assumes.
# shellcheck shell=bash

# shellcheck source=tests/docker/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"
# shellcheck source=tests/docker/manual.sh
. "$root/tests/docker/manual.sh"

# start_site HOST... starts these empty machines with systemd, and the machine admin, which reaches them as root by ssh.
# It has tenure.deb and tenure-new.deb in its working directory, and the manual in /run/manual.
start_site() {
    local key host
    need_docker
    need_programs
    # shellcheck disable=SC2119 # The usual packages are right.
    need_base_image
    need_debs
    start_machines admin "$@"
    give_debs admin
    on admin mkdir /run/manual
    tar -c docs/*.md docs/operations tests/docker/*.sh | docker exec -i "${containers[admin]}" tar -x -C /run/manual

    # All machines have the host key of the image. The key exchange is the one that takes the least processor time.
    # shellcheck disable=SC2016 # The machine expands it.
    on admin sh -ec 'mkdir -p .ssh
        ssh-keygen -q -t ed25519 -N "" -f .ssh/id_ed25519
        echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >.ssh/known_hosts
        printf "%s\n" "BatchMode yes" "KexAlgorithms curve25519-sha256" >.ssh/config'
    key=$(on admin cat .ssh/id_ed25519.pub)
    for host; do
        on "$host" sh -ec "mkdir -p .ssh; echo '$key' >.ssh/authorized_keys"
        within 60 "admin does not reach $host" on admin ssh "root@$host" true
    done
    say "$(($# + 1)) machines are running"
}

# run_on_admin SCRIPT runs a script in one bash on admin, with the functions of manual.sh, until a command fails.
run_on_admin() {
    local status=0 reached
    # The script is a file, because ssh would swallow the rest of one that comes from standard input.
    cat - "$1" <(echo 'echo end >/run/manual-block') >"$scratch/script" <<'BASH'
set -euo pipefail
. /run/manual/tests/docker/manual.sh
echo start >/run/manual-block
trap 'echo "exit code $? from: $BASH_COMMAND" >&2' ERR
BASH
    docker exec -i "${containers[admin]}" sh -c 'cat >/run/script' <"$scratch/script"
    timeout 900 docker exec "${containers[admin]}" bash -c 'exec bash /run/script 2>&1' || status=$?
    reached=$(on admin cat /run/manual-block)
    [ "$status $reached" = "0 end" ] || fail "the script ended with exit code $status at or after the block at $reached"
}
