# shellcheck shell=bash disable=SC2154
# The part `steps` of check.sh. tests/e2e/tests/e2e/manual/guides.rs runs the restart with a drain.

# with_host_file COMMAND MACHINE…
with_host_file() { for machine in "${@:2}"; do with_input "$1" "$machine" <"hosts/10.0.0.$machine"; done; }

set_up
start_client
echo 'settings.backup.every_s = 3600' >>cluster.toml
follow machines.md Deploy 1
with_host_file "$(commands machines.md Deploy 2)" 1 2 3 9 10
follow machines.md Deploy 3

for machine in 1 2 3; do
    on 'systemctl restart pi-region' "$machine"
    timeout 120 sh -c "until $(commands machines.md 'Without a credential' | sed "s/10.0.0.1/10.0.0.$machine/"); do sleep 1; done"
done
await_health
stop_client
no_request_failed
ok "the single steps deploy a setting, and restart the nodes without a credential"

pi cluster backup -r us-central1 --output ~/us-central1.pibackup
with_input 'cat >us.pibackup' 1 <~/us-central1.pibackup
as_alice pi secret delete "s$(tail -n 1 "$work/acknowledged")"

# The node that restores and one of the others get a new disk, which belongs to root.
on 'systemctl stop pi-region; cd /var/lib/pi-region; find . -mindepth 1 -delete; mkdir lost+found; chown root: .; chmod 755 .' 1 2
for refused in "$(commands outside-ca.md 'Restore with unchanged' 1 4)" "$(commands outside-ca.md 'Restore with unchanged' 5)"; do
    fails on "$refused" 1
    shows 'chown -R pi-region'
done
on "$(commands outside-ca.md 'Restore with unchanged' 2)" 1 2 3
on "$(commands outside-ca.md 'Restore with unchanged' 1 4)" 1
on "$(commands outside-ca.md 'Restore with unchanged' 5)" 2 3
on "$(commands outside-ca.md 'Restore with unchanged' 6)" 1 2 3
await_health
no_write_is_lost

# A second run leaves the region running, with a write that the backup lacks.
writes 1
on "set +e; $(commands outside-ca.md 'Restore with unchanged' 2); systemctl is-active pi-region" 1 2 3
fails on "$(commands outside-ca.md 'Restore with unchanged' 1 4)" 1
shows "it holds a node's data"
fails on "$(commands backups.md 'A majority is lost' 4 6)" 1
shows 'is locked'
pulls 1 || fail "a second run has lost a write"
on "$(commands outside-ca.md 'Restore with unchanged' 7); [ ! -e /var/lib/pi-region/.before-restore ]" 1 2 3
ok "a restore with unchanged ids brings a deleted secret back onto new disks"

follow backups.md 'Restore a region' 1
follow machines.md 'Restore with new' 1
on "$(commands machines.md 'Restore with new' 3)" 1 2 3
with_host_file "$(commands machines.md 'Restore with new' 4)" 1 2 3
with_host_file "$(commands machines.md Deploy 2)" 9 10
with_input "$(commands machines.md 'Restore with new' 5)" 1 <~/us-central1.pibackup
on "$(commands machines.md 'Restore with new' 6)" 1 2 3
await_health
follow machines.md 'Restore with new' 7
shows 'nodes 4, 5, 6$'
no_write_is_lost
! pulls 1 || fail "the restore has kept a later write"
ok "the single steps restore with new ids"
