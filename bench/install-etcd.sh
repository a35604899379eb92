#!/usr/bin/env bash
# Unpacks the newest etcd that Debian has into a folder, and prints the path of the program. It takes the suite
# unstable from the mirror of this machine, lets apt check the signatures, and changes nothing outside the folder.
#
#     bench/install-etcd.sh FOLDER
set -euo pipefail
mkdir -p "$1/lists/partial"
cd "$1"
# shellcheck disable=SC2016 # apt expands the field.
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' | sed -n '\,/debian/$,p' | sed -n 1p)
echo "deb ${mirror:?this machine has no mirror of Debian} unstable main" >sources.list
apt=(apt-get -qq -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$PWD/lists"
    -o "Dir::Cache=$PWD" -o Acquire::Languages=none -o "APT::Sandbox::User=$(id -un)")
rm -f etcd-server_*.deb
"${apt[@]}" update >&2
"${apt[@]}" download etcd-server >&2
dpkg-deb --extract etcd-server_*.deb .
usr/bin/etcd --version >/dev/null
echo "$PWD/usr/bin/etcd"
