# shellcheck shell=bash disable=SC2154
# The part `operators` of check.sh.

colleague=$HOME/colleague
# Gives the colleague what the first operator has now. She misses the next step.
share() {
    rm -rf "$colleague"
    mkdir "$colleague"
    cp -a cluster.toml formed keys "$colleague"
}
as_colleague() { (cd "$colleague" && unset PI_CONFIG && pi-region generate cluster.toml >/dev/null && "$@"); }
files() { installed_files 1 2 3 9 10; }

set_up
start_client

cp -a keys "$work/first-keys"
before=$(files)
pi-region rotate seal-key add cluster.toml
succeeds deploy
follow emergencies.md 'Abandon a rotation' 1
pi-region rotate ca add cluster.toml
succeeds deploy
follow emergencies.md 'Abandon a rotation' 2
records='[.](stages|step-back)$'
[ "$(files | grep -vE "$records")" = "$(grep -vE "$records" <<<"$before")" ] || fail "an abandoned rotation has left a key on a machine"
ok "both rotations can be abandoned"

for key in seal-key ca; do
    for step in add activate retire; do
        echo "== rotate $key $step, and a colleague who has missed it"
        share
        pi-region rotate "$key" "$step" cluster.toml
        succeeds deploy
        give_ca

        before=$(files)
        fails as_colleague deploy --dry-run
        fails as_colleague deploy --step-back
        shows 'outdated copy of `keys`'
        [ "$(files)" = "$before" ] || fail "outdated keys have changed a machine"
    done
done
ok "a copy of keys that is one step behind changes no machine"

cp cluster.toml "$work/latest.toml"
echo '{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"first","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}' >keys/jwks.json
cat >>cluster.toml <<'END_OF_ISSUER'
[[regions.us-central1.issuers]]
name = "contractor"
kind = "other"
url = "https://contractor.invalid"
keys_file = "keys/jwks.json"
END_OF_ISSUER
succeeds deploy
share
cp "$work/latest.toml" cluster.toml
succeeds deploy
before=$(files)

succeeds as_colleague deploy --dry-run
shows 'adds trust in issuer contractor' '(dry run)'
[ "$(files)" = "$before" ] || fail "a dry run has changed a machine"
succeeds as_colleague deploy
shows 'adds trust in issuer contractor' 'get the latest cluster file'
succeeds deploy
[ "$(files)" = "$before" ] || fail "the latest checkout did not repair the machines"
share
succeeds as_colleague deploy
! grep -e warning -e installed "$work/log" || fail "an equal checkout has changed a machine"
ok "an outdated checkout names the issuer that it adds, and the latest one removes it"

await_health
pi cluster backup --output "$work/latest.pibackup"
pi-region backup verify "$work/latest.pibackup" --key-file keys/regions/us-central1/seal.keys
stop_client
no_request_failed
ok "the latest keys open a new backup, and no request has failed"

# From here on, the region is down at times.
reads() { as_alice timeout 120 sh -c 'until pi secret get regcred --reveal | grep -q not-a-real; do sleep 1; done'; }

follow keys-and-certificates.md 'Replacing the CA' 1 2
PI_CERTIFICATE_AUTHORITY=$work/ca.crt timeout 60 sh -c 'while pi get tenants; do sleep 1; done'
follow emergencies.md 'Return to the old CA'
reads
follow keys-and-certificates.md 'Replacing the CA' 2 3
ok "a forgotten client connects again after a return to the old CA"

rm -r keys
cp -a "$work/first-keys" keys
fails deploy --wait 20s
shows emergencies.md
follow emergencies.md 'The only copy'
shows 'the key opens the backup'
follow keys-and-certificates.md 'Replacing the CA'
give_ca
ok "the machines bring a copy of keys from before both rotations up to date"

on "$(commands backups.md 'A majority is lost' 2)" 1 2 3
on 'find /var/lib/pi-region -mindepth 1 -delete' 2
on "$(commands backups.md 'A majority is lost' 4 6)" 1
follow backups.md 'A majority is lost' 1 8
shows 'node 3 was stopped'
no_write_is_lost
ok "one node recovers the region, and new nodes take the other machines"

# The backup of production.md has other nodes, and needs the seal key of the first copy of `keys`.
set_nodes '6=1 7=2 8=3' '1, 2, 3, 4, 5'
succeeds restore ~/us-central1.pibackup --yes
shows 'gets the retired seal key' 'nodes 6, 7, 8$' 'keeps only the seal key'
reads
ok "a backup from before other nodes, another CA and another seal key is restored"

check_backup() {
    with_input "$(commands machines.md 'Restore with new' 2)" 1 <~/us-central1.pibackup
}
fails check_backup
shows 'the key cannot open'
pi-region generate cluster.toml --backup ~/us-central1.pibackup
succeeds deploy
succeeds check_backup
follow machines.md 'Restore with new' 8
succeeds deploy

on 'cd /etc/pi-region; pi-region seal key-file own; tail -n 1 seal.keys >>own; chown pi-region: own; mv own seal.keys' 3
fails deploy
key_id=$(sed -n 's/.*lacks the seal key \([0-9a-f]*\),.*/\1/p' "$work/log")
forget_connections
fails eval "$(commands rare-cases.md 'A node has a seal key')"
shows 'matches cluster.toml' 'still have a seal key'
timeout 120 sh -c "while pi cluster keys -r us-central1 | grep $key_id; do sleep 1; done"
follow rare-cases.md 'A node has a seal key'
follow sealing.md 'Rotate the key'

on 'rm /etc/pi-region/seal.keys' 1 2 3
rm keys/regions/us-central1/seal.keys
follow sealing.md 'The key file is lost' 3
key_id=$(tail -n 1 keys/regions/us-central1/seal.keys | base64 -d | sha256sum | cut -c 1-16)
timeout 120 sh -c "until pi cluster keys | grep $key_id; do sleep 1; done"
follow sealing.md 'The key file is lost' 4
shows 'the key opens the backup'
ok "a retired, an unknown and a lost seal key each have a way out"
