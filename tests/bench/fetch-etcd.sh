#!/bin/bash
# Unpacks the etcd of Debian sid into a directory, and prints the path of the program. It needs apt
# and debian-archive-keyring, but no root, and leaves the system's packages and lists unchanged.
#
# Usage: fetch-etcd.sh DIRECTORY
set -euo pipefail

dir=$(realpath -m "${1:?usage: fetch-etcd.sh DIRECTORY}")
mirror=${DEBIAN_MIRROR:-$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)}
: "${mirror:?apt knows no mirror of Debian. Run apt-get update, or set DEBIAN_MIRROR to its URL}"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

cd "$work"
mkdir -p "$dir" lists/partial parts
touch status
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror sid main" >sources.list

apt=(apt-get -qq -o "APT::Sandbox::User=$(id -un)" -o "Dir::Cache=$work"
    -o "Dir::Etc::SourceList=$work/sources.list" -o "Dir::Etc::SourceParts=$work/parts"
    -o "Dir::State::Lists=$work/lists" -o "Dir::State::Status=$work/status")
"${apt[@]}" update >&2
"${apt[@]}" download etcd-server >&2
dpkg-deb --extract etcd-server_*.deb "$dir"

"$dir/usr/bin/etcd" --version >&2
echo "$dir/usr/bin/etcd"
