# shellcheck shell=bash disable=SC2154
# The part `emergencies` of check.sh, which has formed a region and defines the functions.

# The reader has a second region, and adds it to the examples as the guides ask.
second_region='[regions.eu-west1]\nnodes = { 1 = "10.0.0.8" }'
cp -r "$guides" "$work/guides"
guides=$work/guides
sed -i -e "s/^ *\[regions.us-central1\]/$second_region\n&/" -e 's/^ *for h in 10.0.0.1/& 10.0.0.8/' \
    -e 's/ACCESS_KEY/$lost/' "$guides"/{production,emergencies,backups}.md

# again PAGE HEADING…: runs finished sections a second time. Commands may be refused, but every key
# must remain, and both regions must accept the operator. The client's writes are checked at the end.
again() {
    local before heading lost_keys
    before=$(key_lines)
    for heading in "${@:2}"; do
        echo "== $1, again: $heading"
        commands "$1" "$heading" >"$work/commands"
        # shellcheck disable=SC1091
        source "$work/commands" >"$work/log" 2>&1 || true
    done
    lost_keys=$(comm -23 <(echo "$before") <(key_lines) | wc -l)
    [ "$lost_keys" = 0 ] || fail "a second run of $1 lost $lost_keys lines of keys"
    pi get tenants --all-regions >/dev/null
}
key_lines() { find keys ~/*.yaml -type f \( -name '*.keys' -o -name '*.yaml' -o -path 'keys/ca/*.key' \) -exec cat {} + | sort -u; }

# The user gets the CA certificates after each step, as the guide asks.
cp keys/ca/ca.crt "$work/ca.crt"
pi-region() {
    command pi-region "$@" || return
    cp keys/ca/ca.crt "$work/ca.new" && mv "$work/ca.new" "$work/ca.crt"
}
as_alice() { PI_CONFIG=$HOME/alice.yaml PI_CERTIFICATE_AUTHORITY=$work/ca.crt "$@"; }
pulls() { # ROUND
    [[ $(echo "r$1.example.com" | as_alice docker-credential-pi get 2>&1 | tee "$work/pulled") == *"password-number-$1\""* ]]
}

# Creates one secret after the other and pulls it, until the file `stop` exists. Never retries.
create_continuously() { # FIRST_ROUND
    local round=$1
    until [ -e "$work/stop" ]; do
        if echo "password-number-$round" | as_alice pi secret create "s$round" --docker-server="r$round.example.com" \
            --docker-username=bob --docker-password-stdin >/dev/null 2>>"$work/errors"; then
            echo "$round" >>"$work/acknowledged"
            pulls "$round" || echo "pull $round: $(<"$work/pulled")" >>"$work/failures"
        else
            echo "write $round" >>"$work/failures"
        fi
        round=$((round + 1))
        sleep 0.5
    done
}
stop_client() {
    touch "$work/stop"
    wait
    rm "$work/stop"
}

for step in 2 3; do follow production.md "$step. "; done
shows 'region/eu-west1 formed'
again production.md '3. ' '4. ' '5. '

pi cluster set-quota acme --secrets 10000 -r us-central1
create_continuously 1 &

# Only what Git takes survives.
git init --quiet
git add --all
! git grep --cached -l -e pisk_ -e 'PRIVATE KEY' -e pi-secrets-keys || fail "Git takes a key"
lost=$(sed -n 's/^access-key: //p' keys/root.yaml)
mv keys/regions/us-central1/seal.keys config "$work/"
git clean -dxfq
follow emergencies.md 'The directory'
shows "^$lost  *operator " 'eu-west1: .*disabled'
cmp keys/regions/us-central1/seal.keys "$work/seal.keys"
! pi --config "$work/config" get tenants -r us-central1 || fail "the lost operator is still accepted"
follow keys-and-certificates.md 'Replacing the CA'
shows 'Issued the certificate of Prometheus'
again emergencies.md 'The directory'
echo "ok: the nodes replace a lost directory of keys"

scp root@10.0.0.3:/etc/pi-region "$work"
stolen=$work/pi-region
is_trusted() { openssl verify -CAfile <(ssh -n root@10.0.0.1 cat /etc/pi-region/ca.crt) "$stolen/us-central1-3.crt"; }
docker kill "$name-10.0.0.3" >/dev/null
follow emergencies.md '1. '
shows 'nodes 1, 2, 4$'
is_trusted
for step in 2 3; do follow emergencies.md "$step. "; done
shows 'Save a new copy of keys now' 'keeps only the seal key'
for step in 4 5; do follow emergencies.md "$step. "; done
shows 'all secrets are encrypted'
again emergencies.md '1. ' '5. '
again keys-and-certificates.md 'Replacing the CA'
again sealing.md 'Rotate the key'
! is_trusted || fail "the stolen certificate is still trusted"
# A key file of another user is refused, whichever key it has.
chown -R root: "$stolen"
verdict=$(pi-region backup verify ~/us-central1.pibackup --key-file "$stolen/seal.keys" 2>&1) || true
[[ $verdict == *'cannot open'* ]] || fail "the stolen key was not refused: $verdict"
echo "ok: the certificate and the seal key of a stolen node open nothing new"

# The unit hides the first directory, and makes the second one read-only.
echo 'settings = { audit.dir = "/home/pi audit", backup.dir = "/mnt/100% backups" }' >>cluster.toml
pi-region generate cluster.toml
for host in hosts/*; do ssh "root@${host#*/}" pi-region install - <"$host"; done
timeout 60 sh -c 'until pi cluster status -r us-central1 | grep RESTART_NEEDED; do sleep 1; done'
ssh -n root@10.0.0.4 'systemctl stop pi-region && mv /var/lib/pi-region/audit/* "/home/pi audit/" && systemctl start pi-region &&
    timeout 60 sh -c "until ls /mnt/100*/*.pibackup; do sleep 1; done"'
timeout 120 sh -c 'until pi cluster status -r us-central1 --ignore-warnings; do sleep 1; done'
echo "ok: a node can write to the directories of the cluster file"

# A restore loses the writes after its backup, so the client pauses until the nodes are gone.
stop_client
[ ! -e "$work/failures" ] || fail "$(cat "$work/errors" "$work/failures")"
echo "ok: none of $(wc -l <"$work/acknowledged") writes and pulls failed"
pi cluster backup -r us-central1 --output ~/us-central1.pibackup
docker kill "$name"-10.0.0.{1,2,4} >/dev/null
create_continuously 100000 &
follow backups.md 'Restore onto'
shows 'nodes 5, 6, 7$'
timeout 60 sh -c "until grep -q '^1.....$' $work/acknowledged; do sleep 1; done"
again backups.md 'Restore onto'

# Also if the operator cannot reach the gateway, the restore is refused and the node runs again.
refusal=$(PI_CONFIG=$work/absent bash -c "$(declare -f ssh container; declare -p name)
    $(commands backups.md 'Restore onto' 3)" 2>&1) && fail "a refused restore exits with 0: $refusal"
[[ $refusal == *"it holds a node's data"* ]] || fail "a second restore was not refused: $refusal"
timeout 120 sh -c 'until pi cluster status -r us-central1 --ignore-warnings; do sleep 1; done'
stop_client

while read -r round; do pulls "$round" || fail "write $round is lost: $(<"$work/pulled")"; done <"$work/acknowledged"
echo "ok: after a restore onto new machines, all $(wc -l <"$work/acknowledged") acknowledged writes are there"
