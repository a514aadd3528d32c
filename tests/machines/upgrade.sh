# shellcheck shell=bash disable=SC2154
# The part `upgrade` of check.sh. The client keeps the previous release, and no request may fail.

version_in() { dpkg-deb --field "$1"/pi_*.deb Version | sed 's/.*://; s/~/-/'; }

share_a_machine
make_image "$released"
start_machines packages 1 2 3 10
sudo apt-get install --yes "$released"/pi_*.deb "$released"/pi-secrets_*.deb
follow production.md '2. '
follow production.md '3. '
follow production.md '4. '
follow production.md '5. '
start_client

# Only the operator's machine is upgraded.
sudo apt-get install --yes "$packages"/pi_*.deb "$packages"/pi-secrets_*.deb
echo 'settings.backup.every_s = 3600' >>cluster.toml
succeeds deploy
shows 'needs a restart' 'pi cluster restart'
succeeds restart
shows "restarted: version $(version_in "$released")$"
ok "deploy and restart work with the machines of the previous release"

before=$(server_pids 1 2 3 10)
cd "$packages"
follow production.md '1. '
! grep FAILED "$work/log" || fail "a machine lacks the packages"
shows 'Service restarts being deferred' 'systemctl restart pi-region' 'systemctl restart pi-gateway'
[ "$(server_pids 1 2 3 10)" = "$before" ] || fail "installing the packages has restarted a server"
cd "$HOME/cluster"
follow restarting.md 'Restart servers'
shows "restarted: version $(version_in "$packages")$"
[ "$(changed_pids "$before" 1 2 3 10)" = 5 ] || fail "a server was not restarted"
follow upgrading.md 'Finalize'
await_health
ok "packages, a restart and finalizing upgrade the cluster"

# This team logs in as root, and has no sudo.
on "sed -i 's/^PermitRootLogin no/AllowUsers root/' /etc/ssh/sshd_config.d/check.conf; systemctl reload ssh; rm /usr/bin/sudo" 1 2 3 10
sed -i 's/User admin/User root/' "$work/ssh/config"
forget_connections

# Its script has the single steps of reference/machines.md.
copied_lines() {
    pi-region generate cluster.toml --renew
    for h in $(ls hosts); do ssh root@$h pi-region install - <hosts/$h; done
    pi cluster apply -f cluster.toml
}
succeeds copied_lines
[ "$(grep -c 'installed, reloaded' "$work/log")" = 5 ] || fail "the copied loop has missed a server"
succeeds deploy --renew
[ "$(grep -c 'installed, reloaded' "$work/log")" = 5 ] || fail "deploy has missed a server"

stop_client
no_request_failed
no_write_is_lost
ok "the single steps work, deploy works as root, and no request has failed"
