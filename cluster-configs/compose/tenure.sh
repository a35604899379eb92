#!/bin/sh
# The replicas of docker-compose.yml have this script on their PATH as `tenure`, ahead of the CLI. It connects the CLI
# to the local replica as admin, unless the caller has connection settings or the replica has another security setup.
# Variables on the container cannot do that: they would override contexts, and force TLS on a plaintext cluster.
set -eu

has_connection_settings() {
    for argument; do
        case ${argument%%=*} in
        --) break ;;
        --endpoints | --ca | --server-id | --cert | --key | --token-file | --context) return 0 ;;
        esac
    done
    env | grep -Eq '^TENURE_(ENDPOINTS|CA|SERVER_ID|CERT|KEY|TOKEN_FILE|CONTEXT)=' ||
        [ -e "${XDG_CONFIG_HOME:-${HOME:-}/.config}/tenure/config.toml" ]
}

requires_generated_certificates() {
    [ -r /certificates/user-admin.key ] &&
        grep -qs '^ca = "/certificates/ca.pem"' /etc/tenure/node.toml &&
        ! grep -Eq '^[^#]*(insecure *= *true|mode *= *.accept)' /etc/tenure/node.toml
}

if ! has_connection_settings "$@" && requires_generated_certificates; then
    export TENURE_ENDPOINTS=127.0.0.1:7400 TENURE_CA=/certificates/ca.pem
    export TENURE_CERT=/certificates/user-admin.pem TENURE_KEY=/certificates/user-admin.key
fi
exec /usr/local/bin/tenure "$@"
