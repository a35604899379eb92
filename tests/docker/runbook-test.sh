#!/usr/bin/env bash
# Follows the runbook as an operator would. The machines tenure-1 to tenure-4 are empty containers with systemd. The
# machine admin reaches them as root by ssh, and has tenure.deb and tenure-new.deb in its working directory. One bash on
# admin runs every block of the pages that is marked `sh`, so a page can use what earlier pages have left.
#
# Arguments name the pages to run in place of all, for example: install disaster-recovery
# TENURE_BIN_DIR names the folder of tenured and tenure. Without a Docker engine, it is reported through .ci/skip.
set -euo pipefail
. "$(dirname "$0")/common.sh"

[ "$#" -gt 0 ] || set -- install monitoring disaster-recovery upgrade certificates members
pages=()
for name; do
    page=docs/operations/$name.md
    grep -Eq '^ *```sh *$' "$page" || fail "$page is missing, or has no block that is marked sh"
    pages+=("$page")
done

cat >"$scratch/runbook" <<'BASH'
set -euo pipefail
runbook_block() { echo "$1" >/run/runbook-block && printf '\n--- [%3ds] %s\n' "$SECONDS" "$1"; }
trap 'echo "exit code $? from: $BASH_COMMAND" >&2' ERR
BASH
# A block in a list is indented. It loses that indentation, as it does when a reader copies it.
awk '
    /^ *```/ {
        open = !open
        run = open && $1 == "```sh"
        margin = index($0, "`")
        if (run) print "runbook_block " FILENAME ":" FNR
        next
    }
    run { print substr($0, margin) }
    END { print "echo end >/run/runbook-block"; exit open }
' "${pages[@]}" >>"$scratch/runbook" || fail "a block does not end"
blocks=$(grep -c '^runbook_block ' "$scratch/runbook")
must "the blocks are not valid bash" bash -n "$scratch/runbook"

need_docker
need_programs
need_base_image
need_debs
servers=(tenure-1 tenure-2 tenure-3 tenure-4)
start_machines admin "${servers[@]}"
give_debs admin

# All machines have the host key of the image. The key exchange is the one that takes the least processor time.
on admin sh -ec 'mkdir -p .ssh
    ssh-keygen -q -t ed25519 -N "" -f .ssh/id_ed25519
    echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >.ssh/known_hosts
    printf "%s\n" "BatchMode yes" "KexAlgorithms curve25519-sha256" >.ssh/config'
key=$(on admin cat .ssh/id_ed25519.pub)
for host in "${servers[@]}"; do
    on "$host" sh -ec "mkdir -p .ssh; echo '$key' >.ssh/authorized_keys"
    within 60 "admin does not reach $host" on admin ssh "root@$host" true
done
say "five machines are running"

# The script is a file, because ssh would swallow the rest of one that comes from standard input.
docker exec -i "${containers[admin]}" sh -c 'cat >/run/runbook' <"$scratch/runbook"
status=0
timeout 900 docker exec "${containers[admin]}" bash -c 'exec bash /run/runbook 2>&1' || status=$?
reached=$(on admin cat /run/runbook-block)
[ "$status $reached" = "0 end" ] || fail "the block at $reached ended the runbook with exit code $status"
say "the runbook is at its end"
echo "${#pages[@]} pages, $blocks blocks passed, 0 failed"
