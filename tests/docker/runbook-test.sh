#!/usr/bin/env bash
# Follows the runbook as an operator would. The machines tenure-1 to tenure-4 are empty containers with systemd. The
# machine admin reaches them as root by ssh, and has tenure.deb and tenure-new.deb in its working directory. One bash on
# admin runs every block of the pages that is marked `sh`, so a page can use what earlier pages have left.
#
# Arguments name the pages or sections to run in place of all, for example: install 'members#Replace a member'
# TENURE_BIN_DIR names the folder of tenured and tenure. Without a Docker engine, it is reported through .ci/skip.
set -euo pipefail
# shellcheck source=tests/docker/machines.sh
. "$(dirname "$0")/machines.sh"

# maintenance-test.sh runs the other sections of certificates.md.
[ "$#" -gt 0 ] || set -- install monitoring disaster-recovery upgrade \
    'certificates#Install files on a replica' 'certificates#Renew certificates' members
for name; do
    page=${name%%#*}
    manual_blocks "docs/operations/$page.md${name#"$page"}" >>"$scratch/runbook" || fail "the runbook is incomplete"
done
blocks=$(grep -c '^manual_block ' "$scratch/runbook")
must "the blocks are not valid bash" bash -n "$scratch/runbook"

start_site tenure-1 tenure-2 tenure-3 tenure-4
run_on_admin "$scratch/runbook"
say "the runbook is at its end"
echo "$# parts, $blocks blocks passed, 0 failed"
