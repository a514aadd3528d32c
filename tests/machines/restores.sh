# shellcheck shell=bash disable=SC2154
# The part `restores` of check.sh.

backup=~/us-central1.pibackup

set_up 6
start_client
form_other_cluster 1 6
stop_client
pi cluster backup -r us-central1 --output "$backup"
follow sealing.md 'Rotate the key'
writes 1

before=$(state_of 1 2 3 6 9 10)
fails restore "$backup" --yes
shows 'nodes = { 4 = "10.0.0.1", 5 = "10.0.0.2", 6 = "10.0.0.3" }' 'removed = \[1, 2, 3\]'
set_nodes '4=1 5=2 6=6' '1, 2, 3'
fails restore "$backup" --yes
shows '^error: 10.0.0.6: ' 'trusts another CA'
set_nodes '4=1 5=2 6=7' '1, 2, 3'
fails restore "$backup" --yes
shows '^error: 10.0.0.7: cannot connect'

set_nodes '4=1 5=2 6=3' '1, 2, 3'
head -c -1 "$backup" >"$work/damaged.pibackup"
fails restore "$work/damaged.pibackup" --yes
fails restore "$backup" </dev/null
shows 'not confirmed'
succeeds restore "$backup" --dry-run
[ "$(state_of 1 2 3 6 9 10)" = "$before" ] || fail "a refused restore has changed something"
kill_machines 6
ok "old ids, another cluster's machine, a mistyped address, a damaged backup and no answer change nothing"

# The reader has a terminal, and types the region's name.
pi() { script --quiet --return --command "pi $*" /dev/null <<<us-central1 | tr -d '\r'; }
follow backups.md 'Restore a region'
unset -f pi
shows 'gets the retired seal key' 'keeps only the seal key'
no_write_is_lost
lacks 1
ok "a backup from before a rotation is restored"

writes 2
start_client
succeeds restore "$backup" --yes
stop_client
no_request_failed
pulls 2 || fail "a repeated restore has lost a write"
no_write_is_lost
ok "a repeated restore keeps the later writes"

# The second restore gives those writes up. Every write that its region acknowledges must stay.
take_printed_ids
: >"$work/acknowledged"
interrupt 1 'disable --now' restore "$backup" --yes
interrupt 1 'enable --now' restore "$backup" --yes
interrupt 3 'disable --now' restore "$backup" --yes
interrupt 1 'pi-region restore' restore "$backup" --yes
# Only here have all old nodes stopped.
start_client
# Before it restores the data, a run asks five machines, rehearses on three, and installs one.
interrupt 11 'pi-region install' restore "$backup" --yes
interrupt 1 'enable --now' restore "$backup" --yes
interrupt 3 'enable --now' restore "$backup" --yes
interrupt 1 'systemctl show' restore "$backup" --yes
succeeds restore "$backup" --yes
shows 'nodes 7, 8, 9$'
stop_client
no_write_is_lost
lacks 2
[ "$(grep -c '=$' keys/regions/us-central1/seal.keys)" = 1 ] || fail "the retired key is still in use"
for machine in 1 2 3; do
    on "cd /var/lib/pi-region/.set-aside; ls node-{$machine,$((machine + 3))}/{marker.json,heads.jsonl}" "$machine"
done
ok "a second restore is killed after each step and finishes, and the data of both old regions stays"

pi cluster backup -r us-central1 --output "$backup"
on 'systemctl disable --now pi-region; rm -r /etc/pi-region*; find /var/lib/pi-region -mindepth 1 -delete' 1 2 3
fails deploy --wait 20s
fails pi get tenants -r us-central1
fails restore "$backup" --yes
take_printed_ids
succeeds restore "$backup" --yes
no_write_is_lost
ok "a deploy onto wiped machines creates no empty region, and a restore brings the data back"
