# shellcheck shell=bash disable=SC2154
# The part `failures` of check.sh. No request of the client may fail.

share_a_machine
set_up 6
start_client

before=$(state_of 1 2 3 10)
calls=$(wc -l <"$work/ssh/arguments")
for host in "-oProxyCommand=touch $work/ran" "\$(touch $work/ran)" "a;touch $work/ran"; do
    sed "s|10.0.0.2|$host|" cluster.toml >wrong.toml
    for command in deploy restart; do
        fails pi cluster "$command" -f wrong.toml
        shows 'expected a DNS name'
    done
done
[ ! -e "$work/ran" ] && [ "$(wc -l <"$work/ssh/arguments")" = "$calls" ] || fail "an invalid host has reached ssh"

set_nodes '1=1 2=6 3=3'
fails deploy
shows 'conflicts with region' 'Nothing was changed'
set_nodes '1=1 4=2 5=3' '2, 3'
fails deploy
shows 'majority'
set_nodes '1=1 2=2 3=3 4=6'
succeeds deploy --dry-run
shows 'node/4 would be added'
[ "$(state_of 1 2 3 10)" = "$before" ] && on '[ ! -e /etc/pi-region ]' 6 || fail "a refusal or a dry run has changed something"
ok "an invalid host, a mistyped address, an edit that stops the majority, and a dry run change nothing"

# Machine 4 is dead, and machine 5 lacks the packages.
start_machines empty 5
# An open connection would hide the unknown host key.
close_connections
forget_connections
sed -i '/10.0.0.1]/d' "$work/ssh/known_hosts"
on "echo 'admin ALL=(ALL) ALL' >/etc/sudoers.d/admin" 2
on "sed -i '1i exec sleep 60' /home/admin/.bashrc" 3
names_each_cause() {
    shows '^error: 10.0.0.1: .*Host key verification failed' '^error: 10.0.0.2: cannot become root' \
        '^error: 10.0.0.3: .*has not finished' '^error: 10.0.0.4: cannot connect' '^error: 10.0.0.5: .*is missing' \
        'machines failed: 10.0.0.1, 10.0.0.2, 10.0.0.3, 10.0.0.4, 10.0.0.5\.'
}

pi cluster backup -r us-central1 --output "$work/us.pibackup"
set_nodes '4=1 5=2 6=3 7=4 8=5' '1, 2, 3'
fails restore "$work/us.pibackup" --yes --wait 15s
names_each_cause
set_nodes '1=1 2=2 3=3 4=4 5=5'
fails restart --wait 15s
names_each_cause
[ "$(state_of 1 2 3 10)" = "$before" ] || fail "a restore or a restart has begun although machines fail"
fails deploy --wait 15s
names_each_cause
shows '^10.0.0.10: gateway: installed'
! grep '^node/' "$work/log" || fail "the members have changed although machines fail"
ok "each command names a dead and a hanging machine, an unknown host key, a password for sudo and a missing package"

trust_host 10.0.0.1
# From here on, sudo forbids shells on this machine.
on "echo 'admin ALL=(ALL) NOPASSWD: ALL, !/usr/bin/sh, !/usr/bin/bash' >/etc/sudoers.d/admin" 2
on 'sed -i 1d /home/admin/.bashrc' 3
docker rm --force --volumes "$name-5" >/dev/null
start_machines packages 4 5

# The first six calls are the dry runs of the checks.
interrupt 7 'pi-region install' deploy
interrupt 10 'pi-region install' deploy
interrupt 6 'systemctl show' deploy
# Changing the members needs no ssh, so this run is killed at the first new voter.
pi cluster deploy -f cluster.toml >"$work/log" 2>&1 &
timeout 180 sh -c "until grep -q 'node/. added' $work/log; do sleep 0.05; done"
kill -KILL $! || true
wait $! || true
succeeds deploy
shows 'nodes 1, 2, 3, 4, 5$'
before=$(state_of 1 2 3 4 5 10)
succeeds deploy
[ "$(state_of 1 2 3 4 5 10)" = "$before" ] || fail "a second deploy has changed something"
ok "a deploy that is killed after each step finishes, and its repetition changes nothing"

set_nodes '1=1 3=3 6=2' '2, 4, 5'
succeeds deploy
shows 'node 2 was stopped' 'nodes 1, 3, 6$'
on 'cd /var/lib/pi-region/.set-aside/node-2; ls marker.json heads.jsonl audit' 2
succeeds pi cluster audit -f cluster.toml -r us-central1 --node 2
shows '^node 2 of us-central1: whole, .*/.set-aside/node-2/audit'
kill_machines 4 5
ok "a new node takes the machine of a running one, whose data stays"

# The other cluster's node has an id that this file lists as removed.
form_other_cluster 2 6
before=$(state_of 6 | grep -v ' keys/')
set_nodes '1=1 3=3 6=2 7=6' '2, 4, 5'
fails deploy
shows '^error: 10.0.0.6: ' 'trusts another CA'
[ "$(state_of 6 | grep -v ' keys/')" = "$before" ] && on '[ ! -e /var/lib/pi-region/.set-aside ]' 6 ||
    fail "another cluster's machine was changed"
kill_machines 6
set_nodes '1=1 3=3 6=2' '2, 4, 5'
succeeds deploy
ok "another cluster's machine is refused"

await_health
on 'mv /usr/bin/pi-region /root/; cp /bin/false /usr/bin/pi-region' 1 2 3
before=$(server_pids 1 2 3 10)
for _ in 1 2; do
    fails restart
    shows 'did not return' 'No further server was restarted'
    [ "$(changed_pids "$before" 1 2 3 10)" = 1 ] || fail "more than one server was restarted"
done
on 'mv /root/pi-region /usr/bin/' 1 2 3
succeeds restart -r us-central1
ok "a restart stops at a node that crashes, also when it is repeated"

# After a drain, after one node and the next drain, and between the gateways.
interrupt 1 'restart pi-region' restart
interrupt 2 'restart pi-region' restart
interrupt 2 'restart pi-gateway' restart --gateways
before=$(server_pids 1 2 3 10)
succeeds restart
[ "$(changed_pids "$before" 1 2 3 10)" = 5 ] || fail "a server was not restarted"
await_health
[[ $(pi cluster status) != *DRAINED* ]] || fail "a node has stayed drained"

stop_client
no_request_failed
no_write_is_lost
ok "a restart that is killed after each step finishes, and no request has failed"

# The rule refuses new connections, and keeps the gateways' open ones.
rule='INPUT -p tcp --syn --dport 7101 -j REJECT --reject-with tcp-reset'
on "iptables --insert $rule" 1 2 3
before=$(server_pids 1 2 3 10)
for _ in 1 2; do
    fails restart
    shows 'no gateway can reach node . of us-central1 at .*:7101: connection refused'
    [ "$(changed_pids "$before" 1 2 3 10)" = 1 ] || fail "more than one server was restarted"
    no_write_is_lost
done
on "iptables --delete $rule" 1 2 3
succeeds restart -r us-central1
ok "behind a closed port, a restart stops after one node, also when it is repeated"
