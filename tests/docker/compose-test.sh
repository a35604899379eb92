#!/usr/bin/env bash
# The composed cluster, end to end: callers without a certificate are refused; acquire through one container, kill the raft leader's,
# renew through another, start the dead one again and see it catch up. Needs a Docker engine; without one it is reported through .ci/skip.
#
# TENURE_BIN_DIR: where tenured and tenure are (default: built here, target/debug).
set -euo pipefail

. "$(dirname "$0")/compose.sh"

tenure=$TENURE_BIN_DIR/tenure
compose=(docker compose --project-directory "$root")
ports=("" "$TENURE_PORT_1" "$TENURE_PORT_2" "$TENURE_PORT_3")
http_ports=("" "$TENURE_HTTP_PORT_1" "$TENURE_HTTP_PORT_2" "$TENURE_HTTP_PORT_3")

say "building and starting"
must "compose build" timeout 1200 "${compose[@]}" build certificates
must "compose up" timeout 1200 "${compose[@]}" up --wait

# Compose takes up to a second to answer, so it is asked once.
ids=("")
for n in 1 2 3; do ids+=("$("${compose[@]}" ps -q "tenure-$n")"); done
container() { echo "${ids[$1]}"; }
healthy() { [ "$(docker inspect -f '{{.State.Health.Status}}' "$(container "$1")")" = healthy ]; }
metric() { "$TENURE_BIN_DIR/tenured" health --addr "127.0.0.1:${http_ports[$1]}" && python3 - "${http_ports[$1]}" "$2" <<'PYTHON'
import sys, urllib.request
page = urllib.request.urlopen(f"http://127.0.0.1:{sys.argv[1]}/metrics", timeout=3).read().decode()
print(next(line.split()[1] for line in page.splitlines() if line.startswith(f"tenure_{sys.argv[2]} ")))
PYTHON
}
for n in 1 2 3; do healthy "$n" || fail "container $n is not healthy after up --wait"; done
say "three healthy containers"
[ "$(docker exec "$(container 1)" id -u)" != 0 ] || fail "the container runs as root"
inside() { docker exec "$(container 1)" "$@"; }
inside grep -Eq '^CapBnd:\s0+$' /proc/1/status || fail "the replica can have capabilities"
inside grep -Eq '^NoNewPrivs:\s1$' /proc/1/status || fail "the replica can gain privileges"
inside grep -Eq '^\S+ / \S+ ro,' /proc/1/mounts || fail "the root file system is writable"
inside grep -Eq '^Max open files +16384 ' /proc/1/limits || fail "the limit of open files is not in force"
limits=$(docker inspect -f '{{.HostConfig.Memory}} {{.HostConfig.PidsLimit}}' "$(container 1)")
[ "$limits" = "$((2 << 30)) 1024" ] || fail "the limits of memory and threads are $limits"
say "the replica runs read-only, without capabilities, and within limits"

must "the certificates cannot be copied" "${compose[@]}" cp tenure-1:/certificates "$scratch/certificates"
[ ! -e "$scratch/certificates/ca.key" ] || fail "a replica has the key of the authority"
user=(--ca "$scratch/certificates/ca.pem" --cert "$scratch/certificates/user-admin.pem" --key "$scratch/certificates/user-admin.key")
through() { timeout 20 "$tenure" --endpoints "127.0.0.1:${ports[$1]}" "${user[@]}" "${@:2}"; }
if timeout 20 "$tenure" --endpoints "127.0.0.1:${ports[1]}" --ca "${user[1]}" --timeout 3s list >"$scratch/anonymous" 2>&1; then
    fail "a caller without a certificate was served"
fi
grep -q -- --cert "$scratch/anonymous" || { cat "$scratch/anonymous" >&2; fail "the refusal does not say what is missing"; }
say "a caller without a certificate was refused"
mkdir "$scratch/with space"
must "the credentials cannot be copied" "${compose[@]}" cp certificates:/authority/tenure-credentials "$scratch/with space"
python3 -B tests/docker/compose_clients.py "$scratch/with space/tenure-credentials" || fail "a client cannot use the cluster"
say "grpcurl, tenure, the five SDKs and the console work with the credentials, and callers without TLS are told so"

assert_containers_have_credentials
application_key() { run_application --entrypoint cksum application /credentials/user-application.key; }
first_key=$(application_key)
put() { docker exec -i "$(container 1)" sh -c "cat >/dev/shm/$1"; }
put token <"$scratch/with space/tenure-credentials/admin.token"
run_application --entrypoint cat application /credentials/user-application.{pem,key} | put own.pem
own=(--ca /certificates/ca.pem --cert /dev/shm/own.pem --key /dev/shm/own.pem)
assert_user admin inside tenure
assert_user admin inside tenure --ca /certificates/ca.pem --token-file /dev/shm/token
assert_user application inside tenure "${own[@]}"
assert_user application inside env TENURE_CA=/certificates/ca.pem TENURE_{CERT,KEY}=/dev/shm/own.pem tenure
must "a context cannot be saved" inside env XDG_CONFIG_HOME=/dev/shm tenure context add own "${own[@]}"
assert_user application inside env XDG_CONFIG_HOME=/dev/shm tenure
! inside tenure --ca=/certificates/ca.pem list 2>/dev/null || fail "a caller with only --ca gets the admin certificate"
printf '%s\n' 'node_id = 1' 'data_dir = "/dev/shm/data"' 'bootstrap = true' \
    'members = [{node_id = 1, peer = "127.0.0.1:7401"}]' >"$scratch/plaintext.toml"
chmod a+r "$scratch/plaintext.toml"
must "the CLI does not work in a replica without TLS" "${compose[@]}" run --rm -T --no-deps --entrypoint sh \
    --volume "$scratch/plaintext.toml:/etc/tenure/node.toml:ro" tenure-1 \
    -c 'tenured serve --config /etc/tenure/node.toml & tenure --timeout 60s list' </dev/null
say "applications have their own credentials, and the CLI in a replica is admin unless it has other settings"

! inside tenure "${own[@]}" can backup >/dev/null || fail "an application may take a backup"
commands=$(sed -n '/^### Revoke a certificate/,/^### E/{/^docker /p}' docs/operations/containers.md)
must "the manual's commands do not revoke" bash -ec "$commands" </dev/null
is_revoked() { { inside tenure "${own[@]}" --timeout 2s whoami 2>&1 || true; } | grep Revoked; }
within 40 "the revoked application is admitted" is_revoked
say "an application cannot take a backup, and the manual's commands revoke its certificate"

venv=$target/compose-venv
[ -x "$venv/bin/pip" ] || python3 -m venv "$venv"
must "Playwright cannot be installed" "$venv/bin/pip" install --constraint tests/web/requirements.txt playwright
"$venv/bin/python" -B tests/docker/compose_console.py "$scratch/with space/tenure-credentials" "$(container 1)" ||
    fail "the console does not fail over"
say "the console fails over in a browser, on the published ports"

json() { python3 -c 'import json,sys; v=json.load(sys.stdin)
for k in sys.argv[1:]: v=v[k]
print(v)' "$@"; }

leader=
for n in 1 2 3; do [ "$(metric "$n" is_raft_leader)" = 1 ] && leader=$n; done
[ -n "$leader" ] || fail "no container is raft leader"
follower=$((leader % 3 + 1))
other=$((follower % 3 + 1))
say "the raft leader is container $leader"

through "$follower" acquire docker-test --holder tester --duration 60s -o json >"$scratch/acquired"
token=$(json token <"$scratch/acquired")
[ "$token" -gt 0 ] 2>/dev/null || { cat "$scratch/acquired" >&2; fail "no token came back"; }
say "acquired through container $follower, token $token"
python3 - "$scratch/certificates" "$TENURE_KUBE_PORT_1" "$token" <<'PYTHON' || fail "the Kubernetes API does not show the lease"
import http.client, json, ssl, sys
files, port, token = sys.argv[1:]
tls = ssl.create_default_context(cafile=f"{files}/ca.pem")
tls.verify_flags |= ssl.VERIFY_X509_STRICT  # The default from Python 3.13 on.
tls.load_cert_chain(f"{files}/user-admin.pem", f"{files}/user-admin.key")
connection = http.client.HTTPSConnection("127.0.0.1", int(port), context=tls, timeout=20)
connection.request("GET", "/apis/coordination.k8s.io/v1/namespaces/default/leases/docker-test")
assert json.load(connection.getresponse())["metadata"]["annotations"]["tenure.dev/token"] == token
PYTHON
say "the Kubernetes API shows the same token"

dead=$(container "$leader")
docker kill "$dead" >/dev/null
within 10 "renewing through container $other" through "$other" renew --token "$token"
say "killed the raft leader's container, renewed through container $other"
through "$other" get lease docker-test -o json >"$scratch/got"
[ "$(json status token <"$scratch/got")" = "$token" ] || { cat "$scratch/got" >&2; fail "the token changed"; }

for i in $(seq 20); do through "$follower" acquire "while-dead-$i" --holder tester --duration 60s >/dev/null 2>&1; done
docker start "$dead" >/dev/null
within 30 "container $leader is not healthy again" healthy "$leader"
goal=$(metric "$other" applied_index)
caught_up() { [ "$(metric "$leader" applied_index)" -ge "$goal" ]; }
within 20 "container $leader does not catch up to $goal" caught_up
through "$leader" get lease while-dead-20 >/dev/null
say "container $leader is back and has applied entry $goal"

# A graceful stop ends well before the grace period does.
started=$SECONDS
docker stop "$(container "$other")" >/dev/null
[ $((SECONDS - started)) -lt 12 ] || fail "stopping took $((SECONDS - started)) s"
[ "$(docker inspect -f '{{.State.ExitCode}}' "$(container "$other")")" = 0 ] || fail "a graceful stop exits with $(docker inspect -f '{{.State.ExitCode}}' "$(container "$other")")"
say "container $other stopped gracefully"

must "compose down" "${compose[@]}" down
must "the second compose up" timeout 300 "${compose[@]}" up --wait
python3 -B tests/docker/compose_clients.py "$scratch/with space/tenure-credentials" tenure console ||
    fail "the credentials do not outlast a new start"
[ "$(application_key)" = "$first_key" ] || fail "a new start replaces the key of applications"
say "the same credentials work after a new start"

# Empty volumes take the place of those that have the cluster's data.
token=$(through 1 acquire migration --holder first --duration 1h)
{
    echo "services:"
    for n in 1 2 3; do echo "  tenure-$n: {volumes: [empty-$n:/var/lib/tenure]}"; done
    echo "volumes: {empty-1: {}, empty-2: {}, empty-3: {}}"
} >"$scratch/empty.yml"
export COMPOSE_FILE=docker-compose.yml:$scratch/empty.yml
! timeout 300 "${compose[@]}" up --wait >"$scratch/last" 2>&1 || fail "empty replicas have become healthy"
grep -q unhealthy "$scratch/last" || fail "up fails for another reason: $(cat "$scratch/last")"
! through 1 --timeout 5s acquire migration --holder second 2>/dev/null || fail "a second cluster grants a held lease"
must "the logs cannot be read" "${compose[@]}" logs tenure-1
grep -q "is its volume mounted" "$scratch/last" || fail "the log does not say what is wrong: $(cat "$scratch/last")"
must "the manual's command does not start afresh" "${compose[@]}" exec -T tenure-1 tenure cluster init </dev/null
must "compose down" "${compose[@]}" down
must "the volumes do not return" timeout 300 "${compose[@]}" -f docker-compose.yml up --wait
must "the empty volumes remain" docker volume rm "${COMPOSE_PROJECT_NAME}_empty-"{1,2,3}
unset COMPOSE_FILE
must "the lease is lost" through 1 renew migration --token "$token"
say "replicas without their volumes granted nothing, and the cluster continued when the volumes returned"

compose+=(--profile example)
[ -z "$("${compose[@]}" ps -aq example)" ] || fail "the example service starts without its profile"
must "the example service does not start" timeout 1200 "${compose[@]}" up --wait
mapfile -t apps < <("${compose[@]}" ps -q example)
[ "${#apps[@]}" = 2 ] || fail "the example service has ${#apps[@]} containers"
[ "$(docker exec "${apps[0]}" id -u)" = 10001 ] || fail "the example service runs as another user"
files=$(docker exec "${apps[0]}" find /credentials -type f -printf '%f\n' | sort | xargs)
[ "$files" = "ca.pem user-example.key user-example.pem" ] || fail "the example service has these credentials: $files"
# The host name of a container is the start of its id.
has_written() { docker exec "$1" grep -q "by ${1:0:12}" /reports/report.txt; }
within 60 "the example service writes no report" docker exec "${apps[0]}" test -s /reports/report.txt
has_written "${apps[0]}" || apps=("${apps[1]}" "${apps[0]}")
docker stop "${apps[0]}" >/dev/null
[ "$(docker inspect -f '{{.State.ExitCode}}' "${apps[0]}")" = 0 ] || fail "the leader has not shut down gracefully"
within 30 "the standby does not take over" has_written "${apps[1]}"
say "two containers of the example service have only client credentials, and fail over"

# A new project name has the same effect, because Compose names the volumes after the project.
must "compose down --volumes" "${compose[@]}" down --volumes
must "Compose does not start afresh" timeout 300 docker compose up --wait tenure-{1,2,3}
! through 1 --timeout 5s acquire migration --holder second 2>"$scratch/last" || fail "old clients use the new cluster"
grep -q "not signed by a CA" "$scratch/last" || fail "the new cluster has the old CA: $(cat "$scratch/last")"
say "after down --volumes, a new cluster started, which the clients of the old one reject"
echo "1 passed, 0 failed"
