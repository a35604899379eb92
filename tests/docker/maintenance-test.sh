#!/usr/bin/env bash
# Installs a cluster under systemd, and maintains it with the commands of the manual while holders are running: a
# revocation, a CA rotation, a log rotation and a package upgrade. maintenance.sh has the steps.
#
# TENURE_BIN_DIR names the folder of tenured and tenure. Without a Docker engine, it is reported through .ci/skip.
set -euo pipefail
# shellcheck source=tests/docker/machines.sh
. "$(dirname "$0")/machines.sh"

start_site tenure-1 tenure-2 tenure-3
run_on_admin tests/docker/maintenance.sh
say "maintenance passed"
