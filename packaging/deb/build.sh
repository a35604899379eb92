#!/usr/bin/env bash
# Makes the Debian package from programs that are built already. It needs cargo and the Debian packages dpkg-dev and
# xz-utils, and installs cargo-deb below the target folder. Further arguments go to cargo-deb.
set -euo pipefail
[ "$#" -ge 2 ] || { echo "usage: $0 FOLDER-OF-PROGRAMS OUTPUT [ARGUMENT...]" >&2; exit 2; }
programs=$(realpath "$1") output=$(realpath -m "$2")
cd "$(dirname "$0")/../.."

# This build of cargo-deb is the quickest to compile. It leaves the compression to the xz command.
tools=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools")
env -u CARGO_TARGET_DIR -u RUSTFLAGS CARGO_PROFILE_DEV_DEBUG=false \
    cargo install --quiet --locked --debug --no-default-features --root "$tools" cargo-deb@3.8.0

# All times in the package are that of the last commit, so the same programs give the same package.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
# In Debian, a tilde sorts a pre-release before its release.
version=${version/-/\~}

stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
files=$stage/release
mkdir "$files"
for program in tenured tenure; do
    strip --remove-section=.comment -o "$files/$program" "$programs/$program"
    gzip -9n <"packaging/deb/$program.1" >"$files/$program.1.gz"
done
gzip -9n <CHANGELOG.md >"$files/NEWS.gz"
gzip -9n >"$files/changelog.gz" <<END
tenure ($version) unstable; urgency=medium

  * The file NEWS.gz in this folder lists the changes.

 -- $(sed -n 's/^maintainer = "\(.*\)"/\1/p' server/Cargo.toml)  $(date -Ru -d "@$SOURCE_DATE_EPOCH")
END

CARGO_TARGET_DIR=$stage "$tools/bin/cargo-deb" --package tenure-server --no-build --no-strip \
    --deb-version "$version" --output "$output" "${@:3}"
