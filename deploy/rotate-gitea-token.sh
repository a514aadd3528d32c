#!/usr/bin/env bash
# Rotates a Gitea access token that Pi stores: creates a new token, stores it in every secret that
# has the old one, waits, tests it, and revokes the old token. After a failure or a kill, the next
# run finishes the same rotation. The guide is rotating-on-a-schedule.md in the manual.
#
# Usage: rotate-gitea-token.sh [NAME]
#
# NAME is Gitea's name for the token that the secret has now. Only the first run needs it.
# `pi` takes its credential from PI_CONFIG, and the secret's namespace from PI_NAMESPACE. If the
# registry's certificate is from a private CA, name that CA's certificate in SSL_CERT_FILE.
set -euo pipefail
shopt -s inherit_errexit
umask 077

: "${SECRET:?must name the secret in Pi, such as regcred}"
: "${IMAGE:?must name a private image with its tag, such as gitea.example.com/team/app:v1}"
: "${STATE:?must name a directory that lasts from one run to the next}"
# Some clients, such as BuildKit, cache a password for 5 minutes.
: "${WAIT_SECONDS:=300}"
registry=${IMAGE%%/*}

# The registry. For another registry, replace this section. Each function must fail if its request
# fails, and must keep tokens out of command lines and standard error.

: "${GITEA_USER:?must name the account that owns the token}"
: "${GITEA_NETRC:?must name a netrc file with the password of that account}"
: "${GITEA_URL:=https://$registry}"

# Creates a token with the name $1, and prints the token.
registry_create_token() {
    local request
    request=$(jq --null-input --arg name "$1" '{name: $name, scopes: ["read:package"]}')
    gitea '' --header 'Content-Type: application/json' --data "$request" | jq --exit-status --raw-output .sha1
}

# Prints the last characters of the token with the name $1, or nothing if no such token exists. If
# your registry does not show them, let registry_create_token save them in $STATE.
registry_token_ending() {
    gitea_token "$1" token_last_eight
}

# Revokes the token with the name $1.
registry_revoke_token() {
    # Gitea also accepts a name here, but takes a name such as "2027" for another token's id.
    local id
    id=$(gitea_token "$1" id)
    gitea "/$id" --request DELETE
}

# Prints the field $2 of the token with the name $1, or nothing if no such token exists.
gitea_token() {
    local page tokens
    for ((page = 1; ; page++)); do
        tokens=$(gitea "?page=$page")
        [[ $tokens != '[]' ]] || break
        [[ $tokens == '[{'* ]] || fail "$GITEA_URL did not return a list of tokens. Check GITEA_URL"
        jq --raw-output --arg name "$1" --arg field "$2" '.[] | select(.name == $name)[$field]' <<<"$tokens"
    done
}

# Calls the API for the account's tokens. $1 continues the URL, and the rest are options of curl.
gitea() {
    curl --disable --silent --show-error --fail --max-time 60 --netrc-file "$GITEA_NETRC" \
        ${SSL_CERT_FILE:+--cacert "$SSL_CERT_FILE"} "${@:2}" "$GITEA_URL/api/v1/users/$GITEA_USER/tokens$1"
}

# The rotation. $STATE has these files:
#
#   lock          locked while a run is active
#   current-name  the name of the token that the rotation replaces
#   new-name      the name of the new token, during a rotation
#   new-token     the new token, until the old one is revoked

main() {
    lock_state
    [[ -e $STATE/current-name ]] || adopt_token "${1:-}"
    [[ -e $STATE/new-name ]] || begin_rotation

    local old new
    old=$(<"$STATE/current-name")
    new=$(<"$STATE/new-name")
    [[ -e $STATE/new-token ]] || create_token "$new"

    log "storing the token $new in Pi"
    pi secret rotate "$SECRET" --docker-server="$registry" --docker-password-stdin \
        --verify-image="$IMAGE" --fail-if-left <"$STATE/new-token"

    # A resumed run waits too, because it may have changed a secret. If this script is killed,
    # `sleep` must not keep the lock.
    log "waiting $WAIT_SECONDS s for clients that have cached the token $old"
    sleep "$WAIT_SECONDS" 9>&-

    verify_secret
    revoke_token "$old"

    mv "$STATE/new-name" "$STATE/current-name"
    rm "$STATE/new-token"
    log "finished: the current token is $new"
}

lock_state() {
    mkdir -p "$STATE"
    [[ -O $STATE && $(stat --dereference --format=%a "$STATE") == *700 ]] ||
        fail "the directory $STATE will hold a token, so it must belong to you and have the mode 700"

    exec 9>"$STATE/lock"
    flock --nonblock 9 || fail "another run is using the directory $STATE"
}

# Records $1 as the name of the token to replace, if the secret has that token. The errors do not
# repeat $1, which may be the token itself by mistake.
adopt_token() {
    local ending holders
    [[ $1 ]] || fail "the first run needs the name of the token that the secret $SECRET has: $0 NAME"
    ending=$(registry_token_ending "$1")
    [[ $ending ]] || fail "the registry has no token with the name that you gave"

    holders=$(holders_of "$ending")
    [[ $holders$'\n' == *"/$SECRET"$'\n'* ]] || fail "the secret $SECRET does not have the token that you named"
    save current-name printf '%s\n' "$1"
}

# The name is recorded before its token exists, so that no kill leaves an unknown token.
begin_rotation() {
    # A run that was killed just before its end has left its token.
    rm -f "$STATE/new-token"
    save new-name echo "pi-$(date --utc +%Y%m%dT%H%M%SZ)-$RANDOM"
}

create_token() {
    # An earlier run may have created this token, and failed to save it.
    revoke_token "$1"

    log "creating the token $1"
    save new-token registry_create_token "$1"
}

# Tests the login in each region in which the secret is for this registry.
verify_secret() {
    local regions
    regions=$(pi secret list --all-regions --output=json |
        jq --raw-output --arg name "$SECRET" --arg registry "$registry" '
            [.items[].metadata | select(.name == $name and any(.registries[]?; contains($registry))).region]
            | join(",")')
    [[ $regions ]] || fail "the secret $SECRET has been deleted, or has no login for $registry"
    pi secret verify "$SECRET" --region="$regions" --image="$IMAGE"
}

# Revokes the token with the name $1, if it exists. Fails if a secret has that token, which a
# rollback or an old manifest may have stored since `pi secret rotate` searched for it.
revoke_token() {
    local ending holders
    ending=$(registry_token_ending "$1")
    [[ $ending ]] || return 0

    holders=$(holders_of "$ending")
    [[ -z $holders ]] || fail "the token $1 was not revoked, because these secrets have it:"$'\n'"$holders"

    log "revoking the token $1"
    registry_revoke_token "$1"
}

# Prints "REGION: NAMESPACE/NAME" for each secret whose payload contains the text $1, also in base64.
holders_of() {
    pi secret get --all-namespaces --all-regions --reveal --output=json | TEXT=$1 jq --raw-output '
        def texts: .data[] | @base64d | ., (fromjson? | .auths[]?.auth? | strings | @base64d?);
        .items[] | select([texts] | any(contains(env.TEXT))) | .metadata | "\(.region): \(.namespace)/\(.name)"'
}

# Writes the output of a command to the file $1 of $STATE: completely and durably, or not at all.
save() {
    "${@:2}" >"$STATE/partial"
    sync "$STATE/partial"
    mv "$STATE/partial" "$STATE/$1"
    sync "$STATE"
}

log() {
    echo "$*" >&2
}

fail() {
    log "error: $*"
    exit 1
}

main "$@"
