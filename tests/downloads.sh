#!/usr/bin/env bash
# Tests the files that .ci/release has built: their checksums, and the quick start with the archive and the package.
# It needs grpcurl, iproute2 and procps.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
files=$root/target/release-files
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

cd "$files"
sha256sum --check --strict SHA256SUMS
diff <(awk '{ print $2 }' SHA256SUMS | sort) <(find . -type f ! -name SHA256SUMS -printf '%P\n' | sort)

mkdir "$scratch/archive"
tar -C "$scratch/archive" --strip-components 1 -xzf ./*.tar.gz
dpkg-deb --extract ./*.deb "$scratch/package"

cd "$scratch/archive"
"$root/tests/tutorial/quick-start.sh" QUICK-START.md
rm -r tenure-data
cp --remove-destination "$scratch"/package/usr/bin/{tenured,tenure} .
"$root/tests/tutorial/quick-start.sh" QUICK-START.md
echo "2 passed, 0 failed"
