# shellcheck shell=bash disable=SC2154
# The part `routine` of check.sh.

start_machines empty 1 2 3 9 10
fails ssh -n -o BatchMode=yes root@10.0.0.1 true
cd "$packages"
follow production.md '1. '
! grep FAILED "$work/log" || fail "a machine lacks the packages"

cd "$HOME/cluster"
follow production.md '2. '
follow production.md '3. '
follow production.md '4. '
shows 'secret/regcred created'
ok "one file and the guide's commands lead to the first secret"

follow production.md '5. '
shows 'survives the failure of 1 node' 'pibackup: good' 'the key opens the backup'

# The guides ask for the packages on each further machine.
make_image "$packages"
start_machines packages 11
start_machines empty 12
follow production.md 'Optional: add'
shows 'm1.example.com *Ready'
follow production.md 'Optional: monitor'
shows '"pi-region"} => 3 ' '"pi-gateway"} => 2 ' '"pi-kubelet"} => 1 '
! grep 'alertstate="firing"' "$work/log" || fail "an alert fires on a healthy region"
kill_machines 12
ok "the guide produces a working region with monitoring and backups"

pids_before=$(server_pids 1 3 9 10)
start_client

follow production.md 'Change it later'
start_machines packages 4 5
follow scaling.md 'Add a node'
cp hosts/10.0.0.4 "$work/outdated"
follow scaling.md 'Remove a node'
on 'systemctl disable --now pi-region' 4 5
with_input 'pi-region install -' 4 <"$work/outdated"
! on 'systemctl is-active pi-region || systemctl is-enabled pi-region' 4 ||
    fail "an outdated file started or enabled a disabled node"
kill_machines 4 5

on 'kill -KILL $(systemctl show --property MainPID --value pi-region)
    systemctl stop pi-region && find /var/lib/pi-region -mindepth 1 -delete' 2
follow scaling.md 'Replace a node'
start_machines packages 6 7 8
follow scaling.md 'Add a region'
follow keys-and-certificates.md 'Replacing a certificate' 1
on "timeout 60 sh -c 'until journalctl | grep -q \"reloaded the TLS\"; do sleep 1; done'" 1 2 3 6 7 8 9 10
await_health

stop_client
[ "$(server_pids 1 3 9 10)" = "$pids_before" ] || fail "a server was restarted"
no_request_failed
ok "3, 5 and 3 nodes, a lost disk, a second region and a renewal, without a failed request"

follow scaling.md 'Remove a region'
kill_machines 6 7 8
await_health
ok "a removed region is not missed"

for server in 1:pi-region 10:pi-gateway 11:pi-kubelet; do
    docker cp "$packages"/pi-secrets_*.deb "$name-${server%:*}:/root/"
    with_input "unit=${server#*:} timeout 300 bash -eu" "${server%:*}" <<'END'
trap 'echo "FAILED for $unit: $BASH_COMMAND" >&2' ERR
pid() { systemctl show --property MainPID --value $unit; }
# The package has started neither of the other two servers.
[ "$(systemctl is-active pi-region pi-gateway pi-kubelet | grep -c '^inactive')" = 2 ]

first=$(pid)
printf '\n[log]\nlevel = "debug"\n' >>/etc/$unit.toml
systemctl reload $unit
until journalctl --unit $unit | grep -q 'configuration reloaded.*log.level'; do sleep 1; done
# dpkg runs the same scripts as in an upgrade, and then apt runs needrestart.
apt-get install --yes --reinstall /root/pi-secrets_*.deb </dev/null &>installed
grep "$unit keeps running the previous version" installed
sed -n '/Service restarts being deferred/,$p' installed | grep $unit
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
await_health
no_write_is_lost
ok "servers reload, restart, survive an upgrade, and keep their data after removal"
