#!/bin/sh
# Checks the systemd units, the Kubernetes manifests and the Compose stack in deploy/, and cleans up
# afterwards. A part whose tools are missing is reported as skipped. No image is pulled.
#
# Usage: PI_BIN_DIR=DIRECTORY_OF_PROGRAMS check.sh [systemd] [kubernetes] [compose]     (default: all)
set -eu

# Times out after ten minutes (a run usually takes one), and cleans up in that case too.
if [ -z "${PI_CHECK_BOUNDED:-}" ]; then
    PI_CHECK_BOUNDED=yes exec timeout --kill-after=60 "${PI_CHECK_SECONDS:-600}" sh "$0" "$@"
fi
# The caller's environment must not configure `pi`.
unset PI_SERVER PI_REGION PI_NAMESPACE PI_USER PI_CONTEXT PI_TOKEN PI_ACCESS_KEY PI_SECRET_KEY PI_CLUSTER_NAME \
    PI_CERTIFICATE_AUTHORITY PI_INSECURE_PLAINTEXT

here=$(cd "$(dirname "$0")" && pwd)
programs=$(cd "${PI_BIN_DIR:?must be the directory of the built programs, such as target/debug}" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

missing() {
    for tool; do
        command -v "$tool" >/dev/null || { echo "SKIPPED $part: $tool is not installed"; return 0; }
    done
    return 1
}

# Whether containers can be run.
engine() {
    docker info >/dev/null 2>&1 || { echo "SKIPPED $part containers: cannot connect to the Docker daemon"; return 1; }
    [ "$(id -u)" = 0 ] || { echo "SKIPPED $part containers: root is required to create files for other users"; return 1; }
}

fail() {
    echo "FAILED $part: $*" >&2
    exit 1
}

check_systemd() {
    missing systemd-analyze systemd-sysusers && return
    mkdir "$work/units"
    for unit in "$here"/systemd/*.service "$here"/systemd/*.timer; do
        # Points the units at the built programs, so that systemd-analyze also checks their paths.
        sed "s#=/usr/bin/pi#=$programs/pi#" "$unit" >"$work/units/$(basename "$unit")"
    done
    # systemd-analyze exits with 0 even if it warns about unknown settings.
    said=$(systemd-analyze verify --man=no "$work"/units/* 2>&1) || fail "$said"
    [ -z "$said" ] || fail "$said"
    for unit in "$work"/units/*.service; do
        # The exposure score must be at most 2.0 of 10.
        systemd-analyze security --offline=true --threshold=20 "$unit" >"$work/security" 2>&1 || fail "$(tail -1 "$work/security")"
    done
    said=$(systemd-sysusers --dry-run "$here/systemd/pi-secrets.sysusers.conf" 2>&1) || fail "$said"
    echo "ok $part"
}

check_kubernetes() {
    missing python3 && return
    python=python3
    if ! python3 -c 'import kubernetes_validate, yaml' 2>/dev/null; then
        # Cached for later runs.
        kept=${XDG_CACHE_HOME:-$HOME/.cache}/pi-secrets/kubernetes-validate
        python=$kept/bin/python
        "$python" -c 'import kubernetes_validate, yaml' 2>/dev/null ||
            { python3 -m venv "$kept" && timeout 180 "$python" -m pip install --quiet --no-compile kubernetes-validate==1.37.0 PyYAML==6.0.5; } >/dev/null 2>&1 ||
            { echo "SKIPPED $part: kubernetes-validate is not installed, and PyPI is unreachable"; return; }
    fi
    mkdir "$work/maps"
    "$python" "$here/kubernetes/validate.py" --write-config-maps "$work/maps" "$here"/kubernetes/*.yaml || fail "see above"
    PI_KUBELET_NODE_NAME=m1 "$programs/pi-kubelet" --config "$work/maps/pi-kubelet/pi-kubelet.toml" --dump-config >/dev/null ||
        fail "see above"
    echo "ok $part"
}

check_compose() {
    missing docker-compose && return
    engine || return 0
    PI_BIN_DIR=$programs sh "$here/compose/check.sh" "$work/compose" || fail "see above"
    echo "ok $part"
}

[ $# -gt 0 ] || set -- systemd kubernetes compose
for part in "$@"; do
    "check_$part"
done
