#!/bin/sh
# Builds a minimal Docker image of this machine's Debian release, with apt's package lists.
# The files are downloaded once and kept in ~/.cache/pi-secrets.
#
# Usage: image.sh NAME [PACKAGE,PACKAGE…]     (as root; needs mmdebstrap)
set -eu

# shellcheck source=/dev/null
release=$(. /etc/os-release && echo "$VERSION_CODENAME")
kept=${XDG_CACHE_HOME:-$HOME/.cache}/pi-secrets/$release${2:+-$2}.tar
if [ ! -f "$kept" ]; then
    mkdir -p "$(dirname "$kept")"
    trap 'rm -f "$kept.$$"' EXIT
    timeout 600 mmdebstrap --quiet --variant=minbase --format=tar --skip=cleanup/apt/lists \
        --dpkgopt=force-unsafe-io ${2:+"--include=$2"} "$release" "$kept.$$"
    mv "$kept.$$" "$kept"
fi
docker import "$kept" "$1" >/dev/null
