#!/bin/sh
# The service `certificates` of docker-compose.yml runs this at every start, with the published ports in its environment.
#
#   /authority                      the authority and the console's token, which stay the same; no replica has this volume
#   /authority/tenure-credentials   what a client needs, to be copied out
#   /certificates                   what the replicas need; they take new files while they run
#   $APPLICATION_DIR                what an application container needs, readable by group 7400
#   $FIRST_START_DIR                the permission to bootstrap the cluster, which serve.sh uses up
set -eu
umask 077
cd /authority

if [ ! -e ca.pem ]; then
    # No client trusts this CA yet, so none can hold a lease.
    : >"$FIRST_START_DIR/may-bootstrap"
    tenured cert init --dir .
fi
# The CA of an earlier release has no revocation list.
[ -e ca.crl ] || tenured cert revoke --dir .
tenured cert member --dir . --days 3650 --cluster compose --name 'tenure-{id}' 1 2 3
tenured cert user --dir . --days 3650 --cluster compose admin
if [ ! -e tokens.toml ]; then
    # The command prints the token, and on stderr the section with its digest. The section gets its name last, so that
    # an interrupted start makes both anew.
    tenured token admin --days 3650 >admin.token 2>tokens.new
    mv tokens.new tokens.toml
fi
cp ca.pem ca.crl member-* user-* tokens.toml /certificates

mkdir -p tenure-credentials
cp ca.pem user-admin.pem user-admin.key admin.token tenure-credentials
cd tenure-credentials
# This keeps the keys out of any repository into which the folder is copied.
echo '*' >.gitignore
cat >./env <<END
# Points \`tenure\` and all SDKs at the cluster of Docker Compose, as the user admin. Load it with: . tenure-credentials/env
export TENURE_ENDPOINTS=127.0.0.1:$TENURE_PORT_1,127.0.0.1:$TENURE_PORT_2,127.0.0.1:$TENURE_PORT_3
export TENURE_URLS=https://127.0.0.1:$TENURE_KUBE_PORT_1,https://127.0.0.1:$TENURE_KUBE_PORT_2,https://127.0.0.1:$TENURE_KUBE_PORT_3
END
cat >>./env <<'END'
# bash and zsh know where this file is. Other shells must load it from the folder above.
tenure_credentials=$(CDPATH='' cd -- "$(dirname -- "${BASH_SOURCE:-$0}")" >/dev/null && pwd)
[ -e "$tenure_credentials/admin.token" ] || tenure_credentials=$PWD/tenure-credentials
export TENURE_CA="$tenure_credentials/ca.pem"
export TENURE_CERT="$tenure_credentials/user-admin.pem"
export TENURE_KEY="$tenure_credentials/user-admin.key"
unset tenure_credentials
END

# Containers that were created from an older docker-compose.yml have no volume for applications.
[ -n "${APPLICATION_DIR:-}" ] || exit 0
# Applications may read their certificate and key at any time, so the pair is replaced only with the authority.
! cmp -s /authority/ca.pem "$APPLICATION_DIR/ca.pem" || exit 0
if ! chmod 0750 "$APPLICATION_DIR"; then
    echo "warning: applications get no credentials, because another user owns the volume tenure-application" >&2
    exit 0
fi
# In a separate directory, this cannot overwrite a certificate that the operator has issued.
issuing=$(mktemp -d -p /authority)
trap 'rm -r "$issuing"' EXIT
cd "$issuing"
ln -s ../ca.pem ../ca.key ../ca.issued .
tenured cert user --dir . --days 3650 --cluster compose application
# ca.pem comes last, because it marks the volume as complete.
install -m 0640 user-application.pem user-application.key ca.pem "$APPLICATION_DIR"
