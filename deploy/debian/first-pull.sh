#!/bin/bash
# Goes from a release's files to the README's pull, in a bare Debian without Rust, and prints how
# long that takes. The time includes apt's download of Skopeo and the registry.
#
# Usage: first-pull.sh DIRECTORY_OF_PACKAGES [SUITE]     (default: bookworm, which is Debian 12)
# It needs root, mmdebstrap and Debian's mirror.
set -euo pipefail

install_packages() {
    [ -z "$(command -v cargo rustc || true)" ]
    cd /release
    sha256sum --check --quiet SHA256SUMS

    local architecture
    architecture=$(dpkg --print-architecture)
    apt-get -qq update
    apt-get -qq install --yes --no-install-recommends \
        ./pi_*_"$architecture".deb ./pi-secrets_*_"$architecture".deb docker-registry skopeo >/dev/null
}

# Needs a running cluster. `.ci/newcomer` calls this too.
pull_image() { # README
    # The README's first block builds the programs. The next three store a login, and define `pull`.
    eval "$(awk '/^```/ { inside = $0 == "```sh" && ++blocks >= 2 && blocks <= 4; next } inside' "$1")"
    for _ in {1..30}; do
        pull && break
        sleep 1
    done
    [ -s ~/.pi-dev/app/manifest.json ]
}

# The servers get their own network, and end with their namespace.
run_steps() { # ROOT
    local inside=(chroot "$1" env -i HOME=/root PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive bash /first-pull.sh)
    SECONDS=0
    "${inside[@]}" --install
    local installed=$SECONDS
    unshare --net --pid --fork --kill-child --mount-proc="$1/proc" \
        sh -c 'ip link set lo up && "$@"' sh "${inside[@]}" --start-and-pull
    echo "ok: pulled after $SECONDS s, of which the installation took $installed s"
}

case ${1:?usage: first-pull.sh DIRECTORY_OF_PACKAGES [SUITE]} in
--install) install_packages ;;
--start-and-pull) cd && pi-dev up --detach >/dev/null && pull_image /README.md ;;
--pull) pull_image "$2" ;;
--root) run_steps "$2" ;;
*)
    PACKAGES=$(cd "$1" && pwd) HERE=$(cd "$(dirname "$0")" && pwd)
    export PACKAGES HERE
    # The new system reaches its mirror like this machine.
    apt_settings=$(apt-config dump | grep -E '^Acquire( |::(http|Check-))' | tr '\n' ' ')
    # shellcheck disable=SC2016 # The hook's shell expands the variables.
    mmdebstrap --variant=minbase --format=null --aptopt="$apt_settings" --customize-hook='
        cp -r "$PACKAGES" "$1/release" && cp "$HERE/first-pull.sh" "$HERE/../../README.md" "$1" &&
        "$HERE/first-pull.sh" --root "$1"' "${2:-bookworm}" /dev/null
    ;;
esac
