#!/bin/sh
# Installs those of the named Debian packages that are missing, or fails and names them. Several may run at once.
set -eu
missing=
for package; do
    [ "$(dpkg-query --show --showformat '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] ||
        missing="$missing $package"
done
[ -n "$missing" ] || exit 0

as_root=
[ "$(id -u)" = 0 ] || as_root='sudo -n'
apt_get() { $as_root env DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=600 -y -q "$@" 2>&1; }
# shellcheck disable=SC2086 # The list is split into its names.
install_missing() { output=$(apt_get install --no-install-recommends $missing); }
# The lists of packages are mostly recent enough, and fetching them takes seconds.
install_missing || { apt_get update >/dev/null || true; install_missing; } || {
    echo "$output" | tail -n 5 >&2
    echo "These Debian packages are needed, and cannot be installed:$missing" >&2
    exit 1
}
