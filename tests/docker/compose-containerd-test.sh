#!/usr/bin/env bash
# Runs the first Compose commands of the manual with BuildKit and the containerd image store, in an engine of its own.
# That engine fails when several services create one tag at once, as a first `docker compose up` makes them do.
#
# A small Dockerfile stands in for the real one, and the containers are created but not started. docker-compose and
# docker-buildx must be on the PATH; `.ci/run image` installs them.
set -euo pipefail
# shellcheck source=tests/docker/common.sh
. "$(dirname "$0")/common.sh"

need_docker
need_base_image docker.io,docker-cli trixie
plugins=()
for plugin in docker-compose docker-buildx; do
    program=$(command -v "$plugin") || fail "$plugin is missing: install it, or use .ci/run"
    plugins+=(--volume "$(realpath "$program"):/usr/local/lib/docker/cli-plugins/$plugin:ro")
done
# The engine only mounts and unpacks images, so SYS_ADMIN is enough.
start_container engine --cap-add SYS_ADMIN --security-opt apparmor=unconfined --cgroupns private --tmpfs /run \
    --volume /var/lib/docker "${plugins[@]}" --workdir /project "$base_image" sh -ec 'mkdir -p /etc/docker
        echo "{\"features\": {\"containerd-snapshotter\": true}}" >/etc/docker/daemon.json
        exec dockerd --bridge=none --iptables=false --ip6tables=false --ip-forward=false' ||
    skip nested-engine "the engine refuses a container for another engine"
within 60 "the engine does not start" on engine docker info
grep -q io.containerd.snapshotter "$scratch/last" || fail "the engine does not use the containerd image store"

tar -c docker-compose.yml cluster-configs | docker exec -i "${containers[engine]}" tar -x
on engine sh -ec 'printf "FROM scratch\nCOPY data /\nCMD [\"/data\"]\n" >Dockerfile
    echo services: >docker-compose.override.yml
    printf "  %s: {network_mode: none}\n" certificates tenure-1 tenure-2 tenure-3 >>docker-compose.override.yml'
change_sources() { on engine sh -c 'head -c 10M /dev/urandom >data'; }
image() { on engine docker image inspect --format '{{.Id}}' tenure:local; }

for page in README.md docs/operations/containers.md; do
    commands=$(sed -nE 's/^(\$ )?(docker compose (build|up).*)/\2/p' "$page" |
        sed 's/ --wait/ --no-start/; /compose up/q')
    # Without the first command of the page, about four of five rounds fail.
    for _ in 1 2 3; do
        must "the project cannot be removed" on engine docker compose down --volumes --rmi all
        ! image >/dev/null 2>&1 || fail "the image of the last round is still there"
        change_sources
        must "the first start of $page fails" on engine sh -exc "$commands"
        [ "$(on engine docker compose ps --all --quiet | wc -l)" = 4 ] || fail "$page does not create four containers"
    done
    say "the first start of $page worked three times"
done

for command in "up --build --no-start" build "build tenure-1" "build certificates"; do
    before=$(image)
    change_sources
    must "docker compose $command fails" on engine sh -c "docker compose $command"
    [ "$(image)" != "$before" ] || fail "docker compose $command keeps the old image"
done
say "each way to rebuild replaced the image"
