# shellcheck shell=bash disable=SC2154
# The part `mistakes` of check.sh.

backup=~/us-central1.pibackup

# Machine 1 restores the backups. Its programs are in /usr/local/bin, where sudo does not search.
share_a_machine
install_packages
start_machines packages 2 3 10
start_machines empty 1
with_input 'cat >pi-secrets-latest.tar.gz' 1 <"$packages"/pi-secrets-*.tar.gz
on "$(commands install.md Tarball)" 1
fails ssh -n 10.0.0.1 sudo pi-region --version
shows 'command not found'
succeeds ssh -n 10.0.0.1 sudo printenv TMPDIR
shows '^/tmp/user/0$'
forget_connections
form_region
ok "a machine with the tarball joins the region"

# A drill must not change the cluster's directory, nor leave a copy of the data on a machine.
traces() {
    state_of 1 2 3 10
    find . -type f | sort | xargs sha256sum
    on 'find /var/lib/pi-region /var/tmp /tmp -name CURRENT -o -name "*.pibackup" -o -name "*.keys" | sort' 1 2 3
}

start_client
await_write
pi cluster backup -r us-central1 --output "$backup"
head -c -1 "$backup" >"$work/damaged.pibackup"
mv keys/ca/ca.key "$work/"
before=$(traces)
follow backups.md 'Practise a restore' 1 </dev/null
shows '^region/us-central1 drill passed: '
fails restore "$work/damaged.pibackup" --drill
diff <(echo "$before") <(traces) || fail "a drill has changed something"
mv "$work/ca.key" keys/ca/
stop_client
no_request_failed
no_write_is_lost
ok "a drill needs no CA key, changes nothing, and fails no request"

writes 1
set_nodes '4=1 5=2 6=3' '1, 2, 3'
succeeds restore "$backup" --yes
shows "^region/us-central1 saved: $HOME/.local/state/pi/"
saved=$(sed -n 's|^region/us-central1 saved: ||p' "$work/log")
[ "$(stat --format %a "$saved")" = 600 ] || fail "other users can read $saved"
lacks 1
take_printed_ids
succeeds restore "$saved" --yes
shows 'nodes 7, 8, 9$'
pulls 1 || fail "the saved backup lacks the last write"
no_write_is_lost
ok "the saved backup undoes a wrong restore"

certify() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 300 "$@"; }
issue_without_intermediate() {
    certify -subj /CN=gateway -CA "$work/middle.crt" -CAkey "$work/middle.key" -keyout keys/user.key -out user.crt \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:10.0.0.3,IP:10.0.0.10
}

# gateways_serve COUNT CA: checks how many gateways answer a client that trusts this file.
gateways_serve() {
    local machine count=0
    for machine in 3 10; do
        if pi get tenants -r us-central1 --server "10.0.0.$machine:7100" --certificate-authority "$2"; then
            count=$((count + 1))
        fi
    done
    [ "$count" = "$1" ] || fail "$count gateways serve, expected $1"
}

keeps_gateways() { # COUNT CAUSE COMMAND…
    for _ in 1 2 3; do
        fails "${@:3}"
        shows "^error: .*$2"
        gateways_serve "$1" trusted.crt
    done
}

certify -subj /CN=root -keyout "$work/root.key" -out public-ca.crt
certify -subj /CN=middle -CA public-ca.crt -CAkey "$work/root.key" -keyout "$work/middle.key" -out "$work/middle.crt"
issue_without_intermediate
# This block is an addition to the cluster file.
commands keys-and-certificates.md 'Use a public' 1 | grep -v END_OF_FILE >>cluster.toml
follow keys-and-certificates.md 'Use a public' 2
start_client trusted.crt
keeps_gateways 2 intermediate deploy
cat "$work/middle.crt" >>user.crt
follow keys-and-certificates.md 'Use a public' 3
gateways_serve 2 public-ca.crt
ok "a first certificate that lacks its intermediate reaches no gateway"

issue_without_intermediate
keeps_gateways 2 intermediate deploy
cat "$work/middle.crt" >>user.crt
succeeds deploy
ok "nor does such a renewal"

cp cluster.toml "$work/correct.toml"
printf '[gateway_settings]\nlisten = "127.0.0.1:7100"\n' >>cluster.toml
succeeds deploy
keeps_gateways 1 'connection refused' pi cluster restart -f cluster.toml --gateways --wait 20s
cp "$work/correct.toml" cluster.toml
succeeds deploy
succeeds restart --gateways
gateways_serve 2 public-ca.crt
stop_client
no_request_failed
no_write_is_lost
ok "with a wrong address, repeated restarts keep one gateway, and no request has failed"
