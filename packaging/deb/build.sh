#!/usr/bin/env bash
# Makes the Debian package from programs that are built already. It needs the Debian package dpkg-dev. With --fast, it
# compresses less.
#
# The package has no conffiles, because dpkg stops an upgrade to ask about one that both sides have changed.
set -euo pipefail
case $#:${3:-} in
2:) compression=(-Zxz) ;;
3:--fast) compression=(-Zgzip -z1) ;;
*) echo "usage: $0 FOLDER-OF-PROGRAMS OUTPUT [--fast]" >&2 && exit 2 ;;
esac
programs=$(realpath "$1") output=$(realpath -m "$2")
cd "$(dirname "$0")/../.."
umask 022

# All times in the package are that of the last commit, so the same programs give the same package.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
# In Debian, a tilde sorts a pre-release before its release.
version=${version/-/\~}
maintainer="The Tenure maintainers <maintainers@tenure.example>"

stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
files=$stage/debian/tenure
mkdir -p "$files"/{DEBIAN,etc/{tenure,needrestart/conf.d},lib/systemd/system}
mkdir -p "$files"/usr/{bin,share/{doc/tenure,man/man1,tenure}}
for program in tenured tenure; do
    strip --remove-section=.comment -o "$files/usr/bin/$program" "$programs/$program"
    chmod 755 "$files/usr/bin/$program"
    gzip -9n <"packaging/deb/$program.1" >"$files/usr/share/man/man1/$program.1.gz"
done
install -m 644 packaging/systemd/*.service "$files/lib/systemd/system"
install -m 644 packaging/deb/{tenured.toml,logrotate,needrestart.conf} "$files/usr/share/tenure"
ln -s /usr/share/tenure/needrestart.conf "$files/etc/needrestart/conf.d/tenure.conf"
install -m 644 packaging/deb/copyright "$files/usr/share/doc/tenure"
gzip -9n <CHANGELOG.md >"$files/usr/share/doc/tenure/NEWS.gz"
gzip -9n >"$files/usr/share/doc/tenure/changelog.gz" <<END
tenure ($version) unstable; urgency=medium

  * The file NEWS.gz in this folder lists the changes.

 -- $maintainer  $(date -Ru -d "@$SOURCE_DATE_EPOCH")
END
install -m 755 packaging/deb/scripts/* "$files/DEBIAN"

cd "$stage"
# dpkg-shlibdeps works only in a folder that has this file.
touch debian/control
libraries=$(dpkg-shlibdeps -O "$files"/usr/bin/*)
cd "$files"
find lib usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum >DEBIAN/md5sums
# The unit reloads with the kill of procps, and backups to S3 need the public authorities.
cat >DEBIAN/control <<END
Package: tenure
Version: $version
Architecture: $(dpkg-architecture --query DEB_HOST_ARCH)
Section: net
Priority: optional
Maintainer: $maintainer
Installed-Size: $(find lib usr -type f -printf '%s\n' | awk '{ size += int($1 / 1024) + 1 } END { print size }')
Depends: ${libraries#shlibs:Depends=}, adduser, ca-certificates, procps
Suggests: logrotate
Description: leases and leader election, replicated with Raft
 Tenure grants leases with fencing tokens, for locks, elections and heartbeats.
 This package has the server tenured, its systemd unit, and the command line
 tenure. Installing it starts no replica, and upgrading it restarts none.
END
find . -exec touch --no-dereference --date "@$SOURCE_DATE_EPOCH" {} +
mkdir -p "$(dirname "$output")"
dpkg-deb --root-owner-group "${compression[@]}" --build . "$output" >/dev/null
echo "$output"
