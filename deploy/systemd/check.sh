#!/bin/bash
# Runs the commands of the guides on eleven machines: Debian containers with systemd, in an isolated
# network. Each of its three parts starts with production.md, and takes up to ten minutes:
#
#   routine       scaling.md and a renewal while a client pulls and writes; reloading, stopping,
#                 upgrading and removing the servers; a restore and a recovery.
#   emergencies   a lost directory `keys`, a stolen node, both rotations and a restore onto new
#                 machines, while a client pulls and writes (emergencies.sh).
#   operators     both rotations and the removal of an issuer, while a client pulls and writes, and
#                 a second operator's checkout and `keys` are one step behind. Then the ways out
#                 of refusals, a recovery, and a restore after nodes have changed (operators.sh).
#
# Usage: check.sh DIRECTORY_OF_PACKAGES [PART]     (as root; needs Docker and mmdebstrap)
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
packages=$(cd "${1:?usage: check.sh DIRECTORY_OF_PACKAGES, as made by cargo xtask package}" && pwd)
part=${2:-}
case $part in
    '') bash "$0" "$packages" routine && bash "$0" "$packages" emergencies && exec bash "$0" "$packages" operators || exit ;;
    routine | emergencies | operators) ;;
    *) echo "unknown part $part: expected routine, emergencies or operators" >&2 && exit 2 ;;
esac
name="pi-guide-$$"
work=$(mktemp -d)
guides=$here/../../docs/operating
# Eight machines for nodes, and those of the gateway, the kubelet and Prometheus.
addresses=(10.0.0.{1..8} 10.0.0.{10..12})

clean() {
    code=$?
    trap - EXIT
    touch "$work/stop"
    wait
    if [ "$code" != 0 ]; then
        for address in "${addresses[@]}"; do
            docker exec "$name-$address" journalctl --unit 'pi-*' --lines 5 --no-pager >&2 || true
        done
    fi
    docker ps --all --quiet --filter "name=$name-" | xargs --no-run-if-empty docker rm --force --volumes >/dev/null
    docker network rm "$name" >/dev/null 2>&1 || true
    docker rmi "$name" >/dev/null 2>&1 || true
    rm -rf "$work"
    exit "$code"
}
trap clean EXIT
trap 'exit 130' INT TERM

# The machines cannot download Prometheus, so the image has it.
"$here/../debian/image.sh" "$name" systemd,ca-certificates,prometheus
docker network create --internal --subnet 10.0.0.0/24 --gateway 10.0.0.254 "$name" >/dev/null

machine() { # ADDRESS
    docker run --detach --name "$name-$1" --network "$name" --ip "$1" --cap-add SYS_ADMIN --security-opt seccomp=unconfined \
        --security-opt apparmor=unconfined --cgroupns private --env container=docker --stop-signal SIGRTMIN+3 \
        --add-host m1.example.com:10.0.0.11 \
        --tmpfs /run:exec --tmpfs /tmp:exec --volume /var/lib "$name" /usr/bin/sh -c '
            systemd-machine-id-setup
            systemctl disable prometheus
            # Units for hardware and the kernel, which containers do not own.
            systemctl mask getty.target console-getty.service timers.target
            for unit in binfmt logind modules-load networkd pstore remount-fs sysctl; do systemctl mask systemd-$unit; done
            # Docker mounts the cgroups of version 2 read-only.
            [ ! -e /sys/fs/cgroup/cgroup.controllers ] || mount -o remount,rw /sys/fs/cgroup
            exec /lib/systemd/systemd --unit=multi-user.target' >/dev/null
}
for address in "${addresses[@]}"; do machine "$address"; done

# What the page's commands call: ssh and scp reach the containers.
container() { # root@HOST
    case $1 in *@m1.example.com) echo "$name-10.0.0.11" ;; *@monitor.example.com) echo "$name-10.0.0.12" ;; *) echo "$name-${1#*@}" ;; esac
}
ssh() {
    if [ "$1" = -n ]; then
        shift
        ssh "$@" </dev/null
        return
    fi
    docker exec --interactive "$(container "$1")" bash -c "${*:2}"
}
scp() {
    [ "$1" != -r ] || shift
    local to=${!#} from file
    for from in "${@:1:$#-1}"; do
        file=${from#*:}
        if [ "$file" != "$from" ]; then
            ssh -n "${from%%:*}" "tar -C $(dirname "$file") -c $(basename "$file")" | tar -C "$to" -x
        else
            tar -C "$(dirname "$file")" --owner=0 --group=0 -c "$(basename "$file")" | ssh "${to%%:*}" "tar -C ${to#*:} -x"
        fi
    done
}
# The operator's machine is this one: its packages are only extracted.
sudo() { # apt-get install --yes PACKAGE…
    for package in "${@:4}"; do dpkg-deb --extract "$package" "$work"; done
}
export PATH=$work/usr/bin:$PATH
unset "${!PI_@}"

export HOME=$work/home
mkdir -p "$HOME/cluster"

fail() {
    echo "$*" >&2
    exit 1
}

# commands PAGE HEADING [NUMBER…]: prints the blocks of a section as a script, or only those with
# these numbers. A `toml` block is the reader's new cluster.toml. The gateway's name, which this
# machine does not know, is replaced by an address, and a retired key's ID by the variable `key_id`.
commands() {
    awk -v heading="$2" -v numbers="${*:3}" '
        { sub(/^   ```/, "```"); if (block == "console") sub(/^ +/, "") }
        sub(/^###? /, "") { in_section = index($0, heading) == 1 }
        in_section && /^```[a-z]/ { number++ }
        { chosen = in_section && (numbers == "" || index(" " numbers " ", " " number " ")) }
        /^```/ && block { if (block == "toml") print "END_OF_FILE"; block = ""; next }
        chosen && /^```toml$/ { block = "toml"; print "cat >cluster.toml <<\047END_OF_FILE\047"; next }
        chosen && /^```sh/ { block = "sh"; next }
        chosen && /^```console/ { block = "console"; next }
        block == "console" { if (sub(/^\$ /, "")) print; next }
        block' "$guides/$1" | sed 's/pi\.example\.com/10.0.0.10/g; s/retired-ID/retired-$key_id/'
}

# follow PAGE HEADING [NUMBER…]: runs a section in this shell, so that its variables stay set.
follow() {
    echo "== $1: $2"
    commands "$@" >"$work/commands"
    [ -s "$work/commands" ] || fail "$1 has no commands under the heading $2"
    local code=0
    set +e
    # Exit code 6 of `pi` reports only warnings, which a busy machine causes.
    trap '[[ $?:$BASH_COMMAND = "6:pi cluster status" ]] || { code=1; echo "this command of the guide failed: $BASH_COMMAND" >&2; }' ERR
    # shellcheck disable=SC1091
    source "$work/commands" >"$work/log"
    trap - ERR
    set -e
    cat "$work/log"
    [ "$code" = 0 ]
}

on() { # COMMAND ADDRESS…
    for address in "${@:2}"; do ssh -n "root@$address" "set -e; cd /tmp; $1"; done
}

shows() { # PATTERN…
    for pattern; do grep -q "$pattern" "$work/log" || fail "the guide did not show: $pattern"; done
}

# at_most COUNT PAGE HEADING…: counts the commands of the sections, without their edit.
at_most() {
    local count
    count=$(for heading in "${@:3}"; do commands "$2" "$heading"; done | sed '/^cat >/,/^END_OF_FILE/d' | grep -c '^[a-z]')
    [ "$count" -le "$1" ] || fail "$2 needs $count commands for ${*:3}, expected at most $1"
}

# Writes a password and pulls it as Docker does, until the file `stop` exists. Never retries.
use_continuously() {
    export PI_CONFIG=$HOME/alice.yaml
    local round=0
    until [ -e "$work/stop" ]; do
        round=$((round + 1))
        echo "password-number-$round" | pi secret update regcred --docker-server=registry.example.com \
            --docker-username=bob --docker-password-stdin >/dev/null 2>>"$work/errors" || echo "write $round" >>"$work/failures"
        [[ $(echo registry.example.com | docker-credential-pi get 2>&1 | tee -a "$work/pulled") == *"password-number-$round\""* ]] ||
            echo "pull $round: $(tail -1 "$work/pulled")" >>"$work/failures"
        echo "$round" >"$work/rounds"
        sleep 0.2
    done
}

sleep 3
cd "$packages"
follow production.md '1. '
# The guides ask for the packages on each further machine.
for address in 10.0.0.{4..8} 10.0.0.11; do
    scp pi_*.deb pi-secrets_*.deb "root@$address:/root/" &&
        ssh -n "root@$address" 'dpkg --install /root/*.deb' >/dev/null &
done
wait

cd "$HOME/cluster"
at_most 5 production.md '3. ' '4. '
for step in 2 3 4; do follow production.md "$step. "; done
shows 'secret/regcred created'
echo "ok: one file and five commands lead to the first secret"

follow production.md '5. '
shows 'survives the failure of 1 node' 'pibackup: good' 'the key opens the backup'
if [ "$part" = emergencies ]; then
    # shellcheck source=deploy/systemd/emergencies.sh
    source "$here/emergencies.sh"
    exit
elif [ "$part" = operators ]; then
    # shellcheck source=deploy/systemd/operators.sh
    source "$here/operators.sh"
    exit
fi
follow production.md 'Optional: add'
shows 'm1.example.com *Ready'
follow production.md 'Optional: monitor'
shows '"pi-region"} => 3 ' '"pi-gateway"} => 1 ' '"pi-kubelet"} => 1 '
! grep 'alertstate="firing"' "$work/log" || fail "an alert fires on a healthy region"
echo "ok: the guide produces a working region with monitoring and backups"

change() { # PAGE HEADING PATTERN…
    at_most 3 "$1" "$2"
    follow "$1" "$2"
    shows "${@:3}"
}
pids() { for host in 10.0.0.1 10.0.0.3 10.0.0.10; do ssh -n "root@$host" 'systemctl show --property MainPID pi-region pi-gateway'; done; }
pids_before=$(pids)
use_continuously &

change scaling.md 'Add a node' 'nodes 1, 2, 3, 4, 5$'
cp hosts/10.0.0.4 "$work/outdated"
change scaling.md 'Remove a node' 'nodes 1, 2, 3$'
for address in 10.0.0.4 10.0.0.5; do ssh -n "root@$address" 'systemctl disable --now pi-region'; done
ssh root@10.0.0.4 pi-region install - <"$work/outdated"
! ssh -n root@10.0.0.4 'systemctl is-active pi-region || systemctl is-enabled pi-region' ||
    fail "an outdated file started or enabled a disabled node"
ssh -n root@10.0.0.2 'kill -KILL $(systemctl show --property MainPID --value pi-region) &&
    systemctl stop pi-region && find /var/lib/pi-region -mindepth 1 -delete'
change scaling.md 'Replace a node' 'node 6 of us-central1: formatted' 'nodes 1, 3, 6$'
change scaling.md 'Add a region' 'node 3 of eu-west1: formatted'
change keys-and-certificates.md 'Replacing a certificate' 'gateway: installed, reloaded'
for host in hosts/*; do
    ssh -n "root@${host#*/}" "timeout 60 sh -c 'until journalctl | grep -q \"reloaded the TLS\"; do sleep 1; done'"
done
timeout 120 sh -c 'until pi cluster status --all-regions --ignore-warnings; do sleep 5; done'

touch "$work/stop"
wait
[ "$(pids)" = "$pids_before" ] || fail "a server was restarted"
[ ! -e "$work/failures" ] || fail "$(cat "$work/errors" "$work/failures")"
echo "ok: 3, 5 and 3 nodes, a lost disk, a second region and a renewal; none of $(<"$work/rounds") writes and pulls failed"

for server in 10.0.0.1:pi-region 10.0.0.10:pi-gateway 10.0.0.11:pi-kubelet; do
    ssh "root@${server%:*}" "unit=${server#*:} timeout 300 bash -eu" <<'END'
trap 'echo "FAILED for $unit: $BASH_COMMAND" >&2' ERR
pid() { systemctl show --property MainPID --value $unit; }
# The package has started neither of the other two servers.
[ "$(systemctl is-active pi-region pi-gateway pi-kubelet | grep -c '^inactive')" = 2 ]

first=$(pid)
printf '\n[log]\nlevel = "debug"\n' >>/etc/$unit.toml
systemctl reload $unit
until journalctl --unit $unit | grep -q 'configuration reloaded.*log.level'; do sleep 1; done
# dpkg runs the same scripts as in an upgrade.
dpkg --install /root/pi-secrets_*.deb | grep "$unit keeps running the previous version"
[ "$(pid)" = "$first" ]

# A server is restarted after exit code 0, too.
kill -TERM "$first"
until [ "$(pid)" != "$first" ] && systemctl is-active --quiet $unit; do sleep 1; done

dpkg --purge pi-secrets >/dev/null
[ "$(pid)" = 0 ]
[ -z "$(find /etc/systemd -name 'pi-*')" ]
dpkg --install /root/pi-secrets_*.deb >/dev/null
[ "$(pid)" = 0 ]
systemctl start $unit
END
done
pi --config "$HOME/alice.yaml" secret get regcred --reveal | grep password-number >/dev/null
echo "ok: servers reload, restart, survive an upgrade, and keep their data after removal"

has_secret() {
    timeout 120 sh -c 'until pi --config "$HOME/alice.yaml" secret get regcred --reveal | grep -q password-number; do sleep 1; done'
}
nodes=(10.0.0.{1..3})

pi cluster backup -r us-central1 --output "$work/us.pibackup"
scp "$work/us.pibackup" root@10.0.0.1:/tmp/
pi --config "$HOME/alice.yaml" secret delete regcred
set_aside=$(commands backups.md 'Restore a region' 2)
restore=$(commands backups.md 'Restore a region' 1 3)
# The node that restores and one of the others get a new disk, which belongs to root.
on 'systemctl stop pi-region; rm -r /var/lib/pi-region; mkdir -p /var/lib/pi-region/lost+found' "${nodes[@]:0:2}"
for refused in "$restore" "$(commands backups.md 'Restore a region' 4)"; do
    [[ $(on "$refused" 10.0.0.1 2>&1) == *'chown -R pi-region'* ]] || fail "no error names the remedy for a new disk"
done
on "$set_aside" "${nodes[@]}"
on "$restore" 10.0.0.1
on "$(commands backups.md 'Restore a region' 4)" "${nodes[@]:1}"
on "$(commands backups.md 'Restore a region' 5)" "${nodes[@]}"
has_secret
timeout 120 sh -c 'until pi cluster status -r us-central1 | grep "survives the failure"; do sleep 1; done'

# A second run leaves the region running, with a write that the backup lacks.
pi credential create later --tenant acme --role read -r us-central1 --output "$work/later.yaml"
on "set +e; $set_aside; systemctl is-active pi-region" "${nodes[@]}"
[[ $(on "$restore" 10.0.0.1 2>&1) == *"it holds a node's data"* ]] || fail "a second restore was not refused"
[[ $(on "$(commands backups.md 'A majority is lost' 1 2)" 10.0.0.1 2>&1) == *'is locked'* ]] || fail "a running node was recovered"
pi --config "$work/later.yaml" secret get regcred

on 'systemctl disable --now pi-region' "${nodes[@]}"
on "$(commands backups.md 'A majority is lost' 1 2)" 10.0.0.1
has_secret
echo "ok: a restore onto new disks brings a deleted secret back, and one node recovers the region"
