#!/usr/bin/env bash
# Tests the Helm chart on real pods. `chart.sh --help` lists the commands.
set -euo pipefail
cd "$(dirname "$0")/../.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
TENURE_BIN_DIR=$(realpath -m "${TENURE_BIN_DIR:-$target/debug}")
export CARGO_TARGET_DIR=$target TENURE_BIN_DIR PATH=$PATH:/usr/sbin PYTHONPATH=$PWD/tests/kubernetes:$PWD/sdk-tests

case ${1:-} in
run | scenes | image | down | -h | --help) ;;
*)
    if obstacle=$(python3 -B -m pods obstacle) && [ -n "$obstacle" ]; then
        .ci/skip "${obstacle%% *}" "${obstacle#* }"
        # A test may be skipped, but whoever asks for a lab needs one.
        [ "${1:-}" != up ]
        exit
    fi
    mkdir -p "$target"
    # shellcheck source=../../.ci/steps.sh
    . .ci/steps.sh
    install_programs cc containerd git ip iptables ps runc strip
    sdk-tests/need-packages.sh containernetworking-plugins python3
    need_kubernetes
    need_helm
    from_conda_forge coredns=1.8.4
    ;;
esac
exec python3 -Bu -m pods "$@"
