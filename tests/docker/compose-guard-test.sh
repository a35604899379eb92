#!/usr/bin/env bash
# The Compose recipe of `tenure guard`: the example service's leader is killed, and runs out of memory. Then the guard
# runs as on a kernel before 6.5, with and without a view of the application's processes.
set -euo pipefail

export COMPOSE_FILE=docker-compose.yml:examples/service/guard.yml
# shellcheck source=tests/docker/compose.sh
. "$(dirname "$0")/compose.sh"

compose=(docker compose --profile example)
tenure() { "${compose[@]}" exec -T tenure-1 tenure "$@" </dev/null; }
metric() { docker exec "$1" curl -fsS 127.0.0.1:8080/metrics | grep -qx "reporter_$2"; }
has_standby() { tenure get reporter -o json | grep -Eq '"waiters": ?1'; }

# Sets leader and standby, once both have the given value of `guarded` in their election status.
find_roles() {
    local apps app
    mapfile -t apps < <("${compose[@]}" ps -aq example)
    for app in "${apps[@]}"; do
        docker update --restart=no "$app" >/dev/null
        docker start "$app" >/dev/null
        within 60 "the status does not say guarded = $1" metric "$app" "is_guarded $1"
    done
    within 60 "the election has no standby" has_standby
    leader=${apps[0]} standby=${apps[1]}
    metric "$leader" "is_leader 1" || leader=${apps[1]} standby=${apps[0]}
    within 60 "the example service has no leader" metric "$leader" "is_leader 1"
}

# assert_ending CAUSE checks that the standby takes over, and why the leader's lease has ended.
assert_ending() {
    within 60 "the standby does not take over" metric "$standby" "is_leader 1"
    must "tenure why fails" tenure why reporter -o json
    grep -Eq "\"cause\": ?\"$1\"" "$scratch/last" || fail "the cause is not $1: $(cat "$scratch/last")"
    grep -q "${leader:0:12}" "$scratch/last" || fail "another lease has ended: $(cat "$scratch/last")"
}

must "compose up" timeout 1200 "${compose[@]}" up --wait
find_roles 1
docker kill "$leader" >/dev/null
assert_ending DIED
say "the guard ended the lease of a killed leader"

find_roles 1
docker update --memory 64m --memory-swap 64m "$leader" >/dev/null
# The score makes the kernel choose the service, and not the process that uses up the memory.
docker exec "$leader" sh -c 'echo 1000 >/proc/1/oom_score_adj && head -c 200m /dev/zero | tail' >/dev/null 2>&1 || true
assert_ending DIED
was_oom_killed() { [ "$(docker inspect -f '{{.State.OOMKilled}} {{.State.ExitCode}}' "$leader")" = "true 137" ]; }
within 30 "the leader was not killed for its memory" was_oom_killed
say "the guard ended the lease of a leader that ran out of memory"

# getsockopt(SO_PEERPIDFD), whose number is 77, fails with ENOPROTOOPT.
cat >"$scratch/old-kernel.json" <<'JSON'
{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["getsockopt"], "action": "SCMP_ACT_ERRNO", "errnoRet": 92,
 "args": [{"index": 2, "value": 77, "op": "SCMP_CMP_EQ"}]}]}
JSON
# restart_guard SETTING replaces the guard by one with this seccomp profile and this further setting.
restart_guard() {
    printf 'services: {example-guard: {security_opt: ["seccomp=%s"], %s}}\n' "$scratch/old-kernel.json" "$1" \
        >"$scratch/old-kernel.yml"
    COMPOSE_FILE=$COMPOSE_FILE:$scratch/old-kernel.yml must "the guard cannot be replaced" \
        "${compose[@]}" up --wait --no-deps example-guard
}
guard_says() { "${compose[@]}" logs example-guard | grep "$1"; }

restart_guard "pid: !reset null"
within 60 "the guard does not say that it has no proof" guard_says "cannot see the process"
find_roles 0
docker kill "$leader" >/dev/null
assert_ending EXPIRED
say "without SO_PEERPIDFD, the guard rejected the registration, and the lease expired"

restart_guard "pid: host"
find_roles 1
docker kill "$leader" >/dev/null
assert_ending DIED
say "without SO_PEERPIDFD, a guard in the host's PID namespace ended the lease"
echo "1 passed, 0 failed"
