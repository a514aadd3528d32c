# shellcheck shell=bash disable=SC2154
# The part `operators` of check.sh, which has formed a region and defines the functions.

colleague=$HOME/colleague
# Gives the colleague what the first operator has now. She misses the next step.
share() {
    rm -rf "$colleague"
    mkdir "$colleague"
    cp -a cluster.toml formed keys "$colleague"
}
# Runs the loop of the guides, and leaves its output in the log. Fails if a machine refuses.
install_all() { # OPTION…
    local host code=0
    for host in hosts/*; do ssh "root@${host#*/}" pi-region install "$@" - <"$host" || code=1; done >"$work/log" 2>&1
    cat "$work/log"
    return "$code"
}
as_colleague() { (cd "$colleague" && pi-region generate cluster.toml >/dev/null && "$@"); }
installed_files() {
    local host
    for host in hosts/*; do ssh -n "root@${host#*/}" 'find /etc/pi-* -type f | sort | xargs sha256sum'; done
}

cp keys/ca/ca.crt "$work/ca.crt"
PI_CERTIFICATE_AUTHORITY=$work/ca.crt use_continuously &

cp -a keys "$work/first-keys"
before=$(installed_files)
for key in seal-key ca; do pi-region rotate "$key" add cluster.toml; done
install_all --replace-seal-keys
follow emergencies.md 'Abandon a rotation'
[ "$(installed_files)" = "$before" ] || fail "an abandoned rotation has left a key on a machine"
echo "ok: both rotations can be abandoned"

for key in seal-key ca; do
    for step in add activate retire; do
        echo "== rotate $key $step, and a colleague who has missed it"
        share
        pi-region rotate "$key" "$step" cluster.toml
        install_all --replace-seal-keys
        cp keys/ca/ca.crt "$work/ca.new" && mv "$work/ca.new" "$work/ca.crt"

        before=$(installed_files)
        ! as_colleague install_all --replace-seal-keys --dry-run || fail "a dry run accepts outdated keys"
        ! as_colleague install_all --replace-seal-keys || fail "outdated keys were accepted"
        shows 'outdated copy of `keys`'
        [ "$(installed_files)" = "$before" ] || fail "outdated keys have changed a machine"
    done
done
echo "ok: a copy of keys that is one step behind changes no machine"

cp cluster.toml "$work/latest.toml"
echo '{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"first","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}' >keys/jwks.json
cat >>cluster.toml <<'END_OF_ISSUER'
[[regions.us-central1.issuers]]
name = "contractor"
kind = "other"
url = "https://contractor.invalid"
keys_file = "keys/jwks.json"
END_OF_ISSUER
pi-region generate cluster.toml
install_all
share
cp "$work/latest.toml" cluster.toml
pi-region generate cluster.toml
install_all
before=$(installed_files)

as_colleague install_all --dry-run
shows 'adds trust in issuer contractor' '(dry run)'
[ "$(installed_files)" = "$before" ] || fail "a dry run has changed a machine"
as_colleague install_all
shows 'adds trust in issuer contractor' 'get the latest cluster file'
pi-region generate cluster.toml
install_all
[ "$(installed_files)" = "$before" ] || fail "the latest checkout did not repair the machines"
share
as_colleague install_all
! grep -e warning -e installed "$work/log" || fail "an equal checkout has changed a machine"
echo "ok: an outdated checkout names the issuer that it adds, and the latest one removes it"

timeout 120 sh -c 'until pi cluster status --ignore-warnings; do sleep 5; done'
pi cluster backup --output "$work/latest.pibackup"
pi-region backup verify "$work/latest.pibackup" --key-file keys/regions/us-central1/seal.keys
touch "$work/stop"
wait
[ ! -e "$work/failures" ] || fail "$(cat "$work/errors" "$work/failures")"
echo "ok: the latest keys open a new backup; none of $(<"$work/rounds") writes and pulls failed"

# From here on, the client trusts the CAs in `$work/ca.crt`, and the region is down at times.
reads() { # PASSWORD
    PI_CONFIG=$HOME/alice.yaml PI_CERTIFICATE_AUTHORITY=$work/ca.crt timeout 120 \
        sh -c "until pi secret get regcred --reveal | grep -q $1; do sleep 1; done"
}

follow keys-and-certificates.md 'Replacing the CA' 1 2
PI_CERTIFICATE_AUTHORITY=$work/ca.crt timeout 60 sh -c 'while pi get tenants; do sleep 1; done'
follow emergencies.md 'Return to the old CA'
reads password-number
follow keys-and-certificates.md 'Replacing the CA' 2 3
echo "ok: a forgotten client connects again after a return to the old CA"

rm -r keys
cp -a "$work/first-keys" keys
pi-region generate cluster.toml
! install_all || fail "the first copy of keys was accepted"
shows emergencies.md
follow emergencies.md 'The only copy'
shows 'the key opens the backup'
follow keys-and-certificates.md 'Replacing the CA'
cp keys/ca/ca.crt "$work/ca.crt"
echo "ok: the machines bring a copy of keys from before both rotations up to date"

on 'systemctl disable --now pi-region' 10.0.0.{1..3}
on 'find /var/lib/pi-region -mindepth 1 -delete' 10.0.0.{2,3}
on "$(commands backups.md 'A majority is lost' 1 2)" 10.0.0.1
follow backups.md 'A majority is lost' 3 4
shows 'nodes 1, 4, 5$'
reads password-number
echo "ok: one node recovers the region, and new nodes take the other machines"

# The backup of production.md has other nodes, and needs the seal key of the first copy of `keys`.
! eval "$(commands backups.md 'Restore after' 1)" 2>"$work/refusal" || fail "the first backup needs no retired key"
key_id=$(grep -oE '\b[0-9a-f]{16}\b' "$work/refusal" | sed -n 1p)
follow backups.md 'Restore after' {2..9}
shows 'formatted, installed, started' 'restored region us-central1' 'nodes 6, 7, 8$' 'keeps only the seal key'
reads not-a-real-password

# A second run leaves the region running, with a write that the backup lacks.
pi credential create later --tenant acme --role read -r us-central1 --output "$work/later.yaml"
follow backups.md 'Restore after' {3..9} || true
pi --config "$work/later.yaml" secret get regcred
echo "ok: a backup from before other nodes and another seal key is restored"

check_backup() {
    ssh root@10.0.0.1 'runuser -u pi-region -- pi-region restore --config /etc/pi-region.toml --alone --dry-run -' <"$backup"
}
! check_backup || fail "the retired key has stayed on a node"
follow backups.md 'If a restore is refused' 1
check_backup
follow backups.md 'If a restore is refused' 2

on 'cd /etc/pi-region; pi-region seal key-file own; tail -n 1 seal.keys >>own; chown pi-region: own; mv own seal.keys' 10.0.0.3
! install_all --replace-seal-keys || fail "a node has lost the key that it encrypts with"
key_id=$(sed -n 's/.*lacks the seal key \([0-9a-f]*\),.*/\1/p' "$work/log")
follow emergencies.md 'A node has a seal key'
follow sealing.md 'Rotate the key'

on 'rm /etc/pi-region/seal.keys' 10.0.0.{1..3}
rm keys/regions/us-central1/seal.keys
follow sealing.md 'The key file is lost' 1
key_id=$(tail -n 1 keys/regions/us-central1/seal.keys | base64 -d | sha256sum | cut -c 1-16)
timeout 120 sh -c "until pi cluster keys | grep $key_id; do sleep 1; done"
follow sealing.md 'The key file is lost' 2
shows 'the key opens the backup'
echo "ok: a retired, an unknown and a lost seal key each have a way out"
