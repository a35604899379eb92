# The tests of docker-compose.yml source this file. It gives `docker compose` a project, an image and ports that nobody
# else uses, and removes all of them at the end. The ports are the usual ones with PORT_PREFIX in the place of 74.
#
# Unless TENURE_DOCKER_PULL is 1, no image is pulled. Both base images are then a Debian that is made here. In the one
# that stands in for the Rust image, `cargo` hands out the programs in TENURE_BIN_DIR: the Dockerfile runs as it is, but
# nothing is compiled twice. image-test.sh lets it compile.
# shellcheck shell=bash

# shellcheck source=tests/docker/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

export COMPOSE_PROJECT_NAME=tenuretest$$ TENURE_TAG=test-$$
rust_stand_in=tenure-test-rust:$$
own_images=()

clean_up_test() {
    if [ "$1" -ne 0 ]; then
        echo "--- the last lines that the containers have logged" >&2
        timeout 30 docker compose --profile example logs --no-color --tail=40 >&2 || true
    fi
    timeout 90 docker compose --profile example down --volumes --remove-orphans >/dev/null 2>&1 || true
    docker image rm --force {tenure,tenure-example}:"$TENURE_TAG" "${own_images[@]}" >/dev/null 2>&1 || true
    # The stage that builds has no name. It inherits this label.
    docker image prune --force --filter "label=tenure-test=$scratch" >/dev/null 2>&1 || true
}

# Makes `docker compose` run the docker-compose on the PATH, if Docker has no plug-in of its own.
need_compose_plugin() {
    ! docker compose version >/dev/null 2>&1 || return 0
    export DOCKER_CONFIG=$scratch/docker
    mkdir -p "$DOCKER_CONFIG/cli-plugins"
    ln -s "$(command -v docker-compose)" "$DOCKER_CONFIG/cli-plugins/docker-compose" || true
    must "Compose 2 or later is missing: install it, or use .ci/run" docker compose version
}

# make_rust_stand_in TAG TENURED makes an image whose cargo hands out this server, and accepts only the release profile.
make_rust_stand_in() {
    local folder
    folder=$(mktemp -d -p "$scratch")
    # shellcheck disable=SC2119 # The usual packages are right.
    need_base_image
    # Without debug information they are a tenth of the size.
    strip -o "$folder/tenured" "$2"
    strip -o "$folder/tenure" "$TENURE_BIN_DIR/tenure"
    strip -o "$folder/example-service" "$TENURE_BIN_DIR/example-service"
    cat >"$folder/cargo" <<CARGO
#!/bin/sh
case "\$*" in
"build --profile release "*) echo "Compiling Tenure" && mkdir -p target/release && cp /prebuilt/* target/release ;;
*) echo "Compose must build with the profile release, and not with: cargo \$*" && exit 1 ;;
esac
CARGO
    chmod +x "$folder/cargo"
    cat >"$folder/Dockerfile" <<DOCKERFILE
FROM $base_image
LABEL tenure-test=$scratch
COPY tenured tenure example-service /prebuilt/
COPY cargo /usr/local/bin/cargo
DOCKERFILE
    export RUST_IMAGE=$rust_stand_in RUNTIME_IMAGE=$base_image DOCKER_BUILDKIT=0 COMPOSE_BAKE=false
    must "the stand-in for the Rust image cannot be built" docker build --force-rm --tag "$1" "$folder"
    own_images+=("$1")
    rm -r "$folder"
}

# assert_user USER COMMAND... checks that a command which runs the CLI authenticates as this user.
assert_user() {
    within 30 "${*:2} whoami" "${@:2}" whoami </dev/null
    grep -q "user:$1" "$scratch/last" || fail "${*:2} is not the user $1: $(cat "$scratch/last")"
}

run_application() {
    docker compose -f "${COMPOSE_FILE:-docker-compose.yml}" -f tests/docker/compose-applications.yml \
        run --rm -T "$@" </dev/null
}

# Checks the CLI in a replica, and an application that an override file adds.
assert_containers_have_credentials() {
    local cli=(docker compose exec -T tenure-1 tenure) admin=/certificates/user-admin files
    within 30 "the CLI does not work in a replica" "${cli[@]}" list </dev/null
    assert_user admin "${cli[@]}" --ca /certificates/ca.pem --cert "$admin.pem" --key "$admin.key"
    assert_user application run_application application
    files=$(run_application --entrypoint ls application -A /credentials | xargs)
    [ "$files" = "ca.pem user-application.key user-application.pem" ] || fail "applications get these files: $files"
}

# Prints three digits with which 30 free ports begin, below those of the process tests, which may run meanwhile.
free_port_prefix() {
    python3 - <<'PYTHON'
import contextlib, random, socket
for prefix in random.sample(range(100, 120), 20):
    with contextlib.suppress(OSError):
        for port in range(prefix * 100, prefix * 100 + 30):
            socket.create_server(("127.0.0.1", port)).close()
        print(prefix)
        break
else:
    raise SystemExit("no 30 ports in a row are free")
PYTHON
}

need_docker
need_compose_plugin
need_programs
[ "${TENURE_DOCKER_PULL:-}" = 1 ] || make_rust_stand_in "$rust_stand_in" "$TENURE_BIN_DIR/tenured"
PORT_PREFIX=$(free_port_prefix)
export PORT_PREFIX TENURE_BIN_DIR
for node in 1 2 3; do
    tens=$PORT_PREFIX$((node - 1))
    export "TENURE_PORT_$node=${tens}0" "TENURE_HTTP_PORT_$node=${tens}2" "TENURE_KUBE_PORT_$node=${tens}3"
done
