#!/usr/bin/env bash
# Runs Patroni's own suite on three replicas with TLS and the shipped policy. Arguments go to behave.
#
#     [PATRONI_SOURCE=FOLDER] [TENURE_BIN_DIR=target/debug] patroni.sh [features/NAME.feature]
#
# The archive on PyPI lacks the suite, so the default is the source package of Debian 13.
set -euo pipefail
source=${PATRONI_SOURCE:+$(realpath "$PATRONI_SOURCE")}
cd "$(dirname "$0")/../.."
# shellcheck source=lab.sh
. tests/postgresql/lab.sh

download() (
    mkdir -p "$1/lists/partial" "$1/patroni"
    cd "$1"
    # shellcheck disable=SC2016 # apt expands the field.
    mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' | sed -n '\,/debian/$,p' | sed -n 1p)
    echo "deb-src ${mirror:?this machine has no mirror of Debian} trixie main" >sources.list
    apt=(apt-get -qq -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::Cache=$PWD"
        -o "Dir::State::Lists=$PWD/lists" -o APT::Sandbox::User=root)
    "${apt[@]}" update
    "${apt[@]}" source --download-only --tar-only patroni
    tar --extract --strip-components 1 --directory patroni --file patroni_*.orig.tar.*z
)

if [ -z "$source" ]; then
    source=$out/debian/patroni
    [ -d "$source/features" ] || download "$out/debian"
fi
[ -d "$source/features" ] || { echo "$source has no folder features: name a checkout of Patroni" >&2; exit 2; }
version=$(sed -n "s/^__version__ = '\(.*\)'/\1/p" "$source/patroni/version.py")
echo "Patroni $version; its logs are in $out/behave-$version/source/features/output"

# With BUILD_NUMBER, the suite takes the longer time limits that it has for CI.
# shellcheck disable=SC2016 # The inner shell expands them.
apart "behave-$version" bash -euc '
    cp -r "$0" ~/source
    cp tests/postgresql/{behave_store,store_cluster}.py sdk-tests/{cluster,secure,waiting}.py ~/source
    cp packaging/patroni/policy.toml ~/source
    cd ~/source
    export PYTHONPATH=$PWD DCS=tenure BUILD_NUMBER=1
    tenure-patroni register
    printf "%s\n" "import behave_store" "class TenureController(behave_store.Controller, AbstractDcsController): pass" \
        >>features/environment.py
    chown -R postgres .
    setpriv --reuid postgres --regid postgres --init-groups python -u -m behave --format plain "$@"' "$source" "$@"
