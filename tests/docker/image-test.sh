#!/usr/bin/env bash
# The Dockerfile compiles the sources, and the programs in its image grant a lease. Nothing is pulled: the Rust image
# is a Debian with a C compiler, this machine's Rust, and the crates of Cargo.lock.
set -euo pipefail

# shellcheck source=tests/docker/common.sh
. "$(dirname "$0")/common.sh"

need_docker
rust_image=tenure-test-rust:$$ image=tenure:test-$$
clean_up_test() {
    docker image rm --force "$image" "$rust_image" >/dev/null 2>&1 || true
    # The stage that compiles has gigabytes and no name. It inherits this label.
    docker image prune --force --filter "label=tenure-test=$scratch" >/dev/null || true
}
export DOCKER_BUILDKIT=0

need_base_image gcc,libc6-dev,ca-certificates
say "making the Rust image"
mkdir -p "$scratch/rust/toolchain"
cp -a "$(rustc --print sysroot)"/{bin,lib} "$scratch/rust/toolchain"
must "the crates cannot be copied" cargo vendor --locked --respect-source-config "$scratch/rust/vendor"
cat >"$scratch/rust/config.toml" <<CONFIG
source.crates-io.replace-with = "vendor"
source.vendor.directory = "/rust/vendor"
CONFIG
cat >"$scratch/rust/Dockerfile" <<DOCKERFILE
FROM $base_image
LABEL tenure-test=$scratch
COPY . /rust
ENV CARGO_HOME=/rust PATH=/rust/toolchain/bin:/usr/bin
DOCKERFILE
must "the Rust image cannot be built" docker build --force-rm --tag "$rust_image" "$scratch/rust"
rm -r "$scratch/rust"

# The programs must run in an image that has no compiler.
need_base_image
say "compiling"
must "the Dockerfile cannot be built" docker build --force-rm --network none --tag "$image" \
    --build-arg "RUST_IMAGE=$rust_image" --build-arg "RUNTIME_IMAGE=$base_image" .

start_container dev "$image" dev
within 60 "the server of the image does not become ready" on dev tenured health
must "the programs of the image grant no lease" on dev tenure acquire job --holder image --duration 60s
remove_containers
say "the image compiles, starts and grants a lease"
