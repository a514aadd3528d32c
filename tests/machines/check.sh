#!/bin/bash
# Runs the commands of the guides on real machines: Debian containers with systemd and sshd, in an
# isolated network (machines.sh). A client writes and pulls meanwhile. Each part is the file of its
# name, starts with production.md, and takes up to ten minutes:
#
#   routine       packages, monitoring, scaling.md, a renewal and a restart; reloading, stopping and
#                 removing the servers.
#   failures      `pi cluster deploy` and `restart` with failing machines, wrong files, a package
#                 that crashes, a closed port, and an interruption after each step.
#   restores      `pi cluster restore`: its refusals, two restores in a row, an interruption after
#                 each step, and wiped machines.
#   mistakes      a drill, undoing a wrong restore, and a certificate without its intermediate. One
#                 machine has the tarball.
#   upgrade       from the packages of the previous release.
#   steps         the single steps of reference/machines.md.
#   emergencies   a lost directory `keys`, a stolen node, both rotations, and a restore onto new
#                 machines.
#   operators     both rotations and the removal of an issuer, while a second operator's checkout
#                 and `keys` are one step behind. Then the ways out of refusals, and a recovery.
#
# Usage: check.sh DIRECTORY_OF_PACKAGES [PART]     (as root; needs Docker, mmdebstrap and ssh)
#
# PI_RELEASED_PACKAGES names a directory with the previous release's packages. Without it, the part
# `upgrade` builds them.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
packages=$(cd "${1:?usage: check.sh DIRECTORY_OF_PACKAGES, as made by cargo xtask package}" && pwd)
parts=(routine failures restores mistakes upgrade steps emergencies operators)
part=${2:-}
if [ -z "$part" ]; then
    for part in "${parts[@]}"; do bash "$0" "$packages" "$part"; done
    exit
fi
[[ " ${parts[*]} " = *" $part "* ]] || { echo "unknown part $part: expected one of ${parts[*]}" >&2 && exit 2; }

name="pi-guide-$$"
work=$(mktemp -d)

# `pi` keeps its ssh connections open for the next command.
close_connections() { find "$work" -type s -exec ssh -q -S {} -O exit any-host ';'; }

clean() {
    code=$?
    trap - EXIT
    touch "$work/stop"
    wait
    close_connections || true
    for container in $(docker ps --quiet --filter "name=$name-"); do
        [ "$code" = 0 ] || docker exec "$container" journalctl --unit 'pi-*' --lines 5 --no-pager >&2 || true
    done
    docker ps --all --quiet --filter "name=$name-" | xargs --no-run-if-empty docker rm --force --volumes >/dev/null
    docker network rm "$name" >/dev/null 2>&1 || true
    for tag in packages empty latest; do docker rmi "$name:$tag" >/dev/null 2>&1 || true; done
    rm -rf "$work"
    exit "$code"
}
trap clean EXIT
trap 'exit 130' INT TERM

fail() {
    echo "$*" >&2
    exit 1
}
ok() { echo "ok after $SECONDS s: $*"; }

if [ "$part" = upgrade ]; then
    released=$(realpath "${PI_RELEASED_PACKAGES:-$work/released}")
    if [ -z "${PI_RELEASED_PACKAGES:-}" ]; then
        git clone --quiet --no-checkout "$here/../.." "$work/source"
        git -C "$work/source" checkout --quiet "$(sed -n 's/^Commit \([0-9a-f]*\)\..*/\1/p;T;q' "$here/../../CHANGELOG.md")"
        (cd "$work/source" && cargo xtask package --out "$released")
    fi
fi

# shellcheck source=tests/machines/machines.sh
source "$here/machines.sh"

unset "${!PI_@}"
export HOME=$work/home TMPDIR=$work XDG_RUNTIME_DIR=$work
unset XDG_STATE_HOME
mkdir -p "$HOME/cluster"
cd "$HOME/cluster"

# The operator's machine is this one, so its packages are only extracted. A running client keeps the
# programs with which it has started.
sudo() { # apt-get install --yes PACKAGE…
    local root package
    root=$(mktemp -d -p "$work")
    for package in "${@:4}"; do dpkg-deb --extract "$package" "$root"; done
    export PATH=$root/usr/bin:$PATH
}

# A part may adapt this copy of the guides, as a reader would. This machine does not know the
# gateways' names.
guides=$work/guides
cp -r "$here/../../docs/operating" "$guides"
cp "$here/../../docs"/{install.md,rare-cases.md,reference/machines.md,reference/outside-ca.md} "$guides"
sed -i 's/pi\.example\.com/10.0.0.10/g; s/pi2\.example\.com/10.0.0.9/g; s/retired-ID/retired-$key_id/' "$guides"/*.md

# blocks KIND PAGE HEADING [NUMBER…]: prints the `commands` of a section as a script, or the `output`
# that it shows for them. The numbers choose among the blocks with commands. A `toml` block is the
# reader's new cluster.toml.
#
# Write these arguments as literals in every call: xtask/tests/tidy checks that the blocks exist.
blocks() {
    awk -v kind="$1" -v heading="$3" -v numbers="${*:4}" '
        function show(of, line) { if (of == kind) print line }
        /^ *```/ || block == "console" || block == "text" || block == "toml" { sub(/^ +/, "") }
        sub(/^##?#? /, "") { in_section = index($0, heading) == 1 }
        in_section && /^```(sh|console|toml)/ { number++ }
        { chosen = in_section && (numbers == "" || index(" " numbers " ", " " number " ")) }
        /^```/ && block { if (block == "toml") show("commands", "END_OF_FILE"); block = ""; next }
        chosen && sub(/^```/, "") { block = $1; if (block == "toml") show("commands", "cat >cluster.toml <<\047END_OF_FILE\047"); next }
        block == "console" { if (sub(/^\$ /, "")) show("commands", $0); next }
        block { show(block == "text" ? "output" : "commands", $0) }' "$guides/$2"
}
commands() { blocks commands "$@"; }

# follow PAGE HEADING [NUMBER…]: runs a section in this shell, so that its variables stay set. Each
# line of output that the section shows must be in the log.
follow() {
    echo "== $1: $2"
    commands "$@" >"$work/commands"
    [ -s "$work/commands" ] || fail "$1 has no commands under the heading $2"
    local code=0 line
    readers_pause
    set +e
    # Exit code 6 of `pi` reports only warnings, which a busy machine causes. `source` repeats the
    # exit code of the last command.
    trap '[[ $?:$BASH_COMMAND = 6:@("pi cluster status"|source)* ]] || { code=1; echo "this command of the guide failed: $BASH_COMMAND" >&2; }' ERR
    # shellcheck disable=SC1091
    source "$work/commands" >"$work/log" 2>&1
    trap - ERR
    set -e
    cat "$work/log"
    [ "$code" = 0 ]
    readers_pause

    # `…` stands for any text, and any node may lead.
    while read -r line; do shows "$line"; done < <(blocks output "$@" | sed 's/…/.*/g; s/[0-9] leads/. leads/')
}

shows() { # PATTERN…
    for pattern; do grep -q -- "$pattern" "$work/log" || fail "the output lacks: $pattern"; done
}

# These run a command that must succeed or fail, and leave its output in the log.
succeeds() { logged "$@" || fail "failed: $*"; }
fails() { ! logged "$@" || fail "did not fail: $*"; }
logged() {
    echo "== $*"
    "$@" 2>&1 | tee "$work/log"
}

deploy() { pi cluster deploy -f cluster.toml "$@"; }
restart() { pi cluster restart -f cluster.toml "$@"; }
restore() { pi cluster restore -f cluster.toml -r us-central1 "$@"; }
await_health() { timeout 180 sh -c 'until pi cluster status --all-regions --ignore-warnings >/dev/null; do sleep 2; done'; }

# set_nodes 'ID=MACHINE…' [REMOVED]: edits us-central1. A machine is the last number of its address.
set_nodes() {
    local nodes
    nodes=$(sed -E 's/([0-9]+)=([0-9]+)/\1 = "10.0.0.\2"/g; s/" /", /g' <<<"$1")
    sed -i -e '/^\[regions.us-central1\]/,$ { /^nodes =/d; /^removed =/d }' \
        -e "/^\[regions.us-central1\]/a nodes = { $nodes }\nremoved = [${2:-}]" cluster.toml
}

# Writes the lines `nodes` and `removed` that the last command has printed.
take_printed_ids() {
    sed -i '/^nodes =/d; /^removed =/d' cluster.toml
    grep -E '^ *(nodes|removed) = ' "$work/log" | sed 's/^ *//' >>cluster.toml
}

# The machines with only a gateway. After `share_a_machine`, the second gateway runs beside node 3.
gateway_machines=(9 10)
share_a_machine() {
    gateway_machines=(10)
    sed -i 's/ 10\.0\.0\.9; do/; do/; s/10\.0\.0\.9/10.0.0.3/g' "$guides"/*.md
}

# Forms the region of production.md, on machines that already have the packages.
set_up() { # FURTHER_MACHINE…
    install_packages
    start_machines packages 1 2 3 "${gateway_machines[@]}" "$@"
    form_region
}
install_packages() {
    make_image "$packages"
    sudo apt-get install --yes "$packages"/pi_*.deb "$packages"/pi-secrets_*.deb
}
form_region() {
    follow production.md '2. '
    follow production.md '3. '
    follow production.md '4. '
    follow production.md '5. '
}

# The client is a user who trusts the CAs that she was last given.
give_ca() { cp "${1:-keys/ca/ca.crt}" "$work/ca.new" && mv "$work/ca.new" "$work/ca.crt"; }
as_alice() { PI_CONFIG=$HOME/alice.yaml PI_CERTIFICATE_AUTHORITY=$work/ca.crt "$@"; }
writes() { # ROUND
    echo "password-number-$1" | as_alice pi secret create "s$1" --docker-server="r$1.example.com" \
        --docker-username=bob --docker-password-stdin >/dev/null
}
pulls() { # ROUND
    [[ $(echo "r$1.example.com" | as_alice docker-credential-pi get 2>&1 | tee "$work/pulled") == *"password-number-$1\""* ]]
}

# Creates one secret after the other and pulls it as Docker does, until `stop_client`. Never retries.
start_client() { # [CA]
    give_ca "$@"
    [ -e "$work/acknowledged" ] || pi cluster set-quota acme --secrets 10000 -r us-central1
    rm -f "$work"/{stop,errors,failures}
    touch "$work/acknowledged"
    until [ -e "$work/stop" ]; do
        round=$(date +%s%N)
        if writes "$round" 2>>"$work/errors"; then
            echo "$round" >>"$work/acknowledged"
            pulls "$round" || echo "pull at $(date +%T): $(<"$work/pulled")" >>"$work/failures"
        else
            echo "write at $(date +%T)" >>"$work/failures"
        fi
        sleep 1
    done &
    client=$!
}

await_write() {
    timeout 120 sh -c "until [ \$(wc -l <$work/acknowledged) -gt $(wc -l <"$work/acknowledged") ]; do sleep 1; done"
}

# Returns after one more acknowledged write, so that the client has used the latest state.
stop_client() {
    await_write
    touch "$work/stop"
    wait "$client"
}

no_request_failed() { [ ! -e "$work/failures" ] || fail "$(cat "$work/errors" "$work/failures")"; }
lacks() { ! as_alice pi secret get "s$1" || fail "the restore has kept the later write $1"; }
no_write_is_lost() {
    local round
    as_alice pi secret get --reveal -o yaml >"$work/secrets"
    while read -r round; do
        grep -q "name: s$round$" "$work/secrets" || fail "write $round is lost"
    done <"$work/acknowledged"
    pulls "$(tail -n 1 "$work/acknowledged")" || fail "the last write cannot be pulled: $(<"$work/pulled")"
}

# shellcheck disable=SC1090
source "$here/$part.sh"

grep -rhE '^[A-Za-z0-9+/]{43,}=?$' keys | grep -qFf - "$work/ssh/arguments" && fail "a key was an argument of ssh"
ok "the part $part has passed, with $(wc -l <"$work/acknowledged") acknowledged writes"
