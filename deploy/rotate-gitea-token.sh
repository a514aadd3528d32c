#!/usr/bin/env bash
# Rotates a Gitea access token that Pi stores: creates a new token, stores it in the tenant's secrets
# with the old one, waits, tests it, and revokes the old token. After a failure or a kill, the next
# run finishes the same rotation. The guide is rotating-on-a-schedule.md in the manual.
#
# Usage: rotate-gitea-token.sh [NAME]
#
# NAME is Gitea's name for the token that the secret has now. The first run needs it, and so does
# the first run after you have replaced the token by hand. Other runs ignore it.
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
# Each test of a login gets these options of `pi`.
verify_options=()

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

# Prints the last characters of the token with the name $1, or "?" if the registry does not show
# them, or nothing if no such token exists. If the token has a username of its own, a space and that
# username follow. If $2 is "adopt", fails if a new token would lack some of this token's rights.
registry_token_ending() {
    local scopes
    if [[ ${2:-} == adopt ]]; then
        scopes=$(gitea_token "$1" scopes)
        [[ ! $scopes || $scopes == '["read:package"]' ]] ||
            fail "the token that you named has the scopes $scopes, but the job's tokens have only" \
                "read:package, so pushes and other uses would fail. First store a token for pulls, with" \
                "only that scope, in the secret $SECRET. Then run the job with that token's name"
    fi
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
        jq --raw-output --compact-output --arg name "$1" --arg field "$2" \
            '.[] | select(.name == $name)[$field]' <<<"$tokens"
    done
}

# Calls the API for the account's tokens. $1 continues the URL, and the rest are options of curl.
gitea() {
    local error
    [[ -r $GITEA_NETRC ]] || fail "cannot read the netrc file $GITEA_NETRC. Check GITEA_NETRC"
    if { error=$(curl --disable --silent --show-error --fail --max-time 60 --netrc-file "$GITEA_NETRC" \
        ${SSL_CERT_FILE:+--cacert "$SSL_CERT_FILE"} "${@:2}" \
        "$GITEA_URL/api/v1/users/$GITEA_USER/tokens$1" 2>&1 >&3); } 3>&1; then
        return
    fi

    [[ $error == *'error: 40'[13]* ]] || fail "a request to $GITEA_URL failed: $error"
    fail "$GITEA_URL refuses the account $GITEA_USER: $error. The usual causes:
  - The netrc file $GITEA_NETRC has a wrong login or password, or a port after the machine's name.
  - The password has a space or begins with #, and lacks double quotes in that file.
  - The account is blocked, has two-factor login, or must change its password at its next login.
  - Gitea has the setting ENABLE_BASIC_AUTHENTICATION = false."
}

# The rotation. $STATE has these files:
#
#   lock           locked while a run is active
#   current-name   the name of the token that the rotation replaces
#   new-name       the name of the new token, during a rotation
#   new-token      the new token, until the old one is revoked
#   earlier-names  the job's tokens from before a replacement by hand, until they are revoked
#   ending-NAME    the last characters of a token, if the registry does not show them

main() {
    lock_state
    if [[ -e $STATE/current-name ]]; then
        check_secret "${1:-}"
    else
        [[ ${1:-} ]] ||
            fail "the first run needs the name of the token that the secret $SECRET has: sh ~/rotation/run NAME"
        adopt_token "$1"
    fi

    prepare_new_token
    local old new
    old=$(<"$STATE/current-name")
    new=$(<"$STATE/new-name")
    store_token "$new"

    # A resumed run waits too, because it may have changed a secret. If this script is killed,
    # `sleep` must not keep the lock.
    log "waiting $WAIT_SECONDS s for clients that have cached the token $old"
    sleep "$WAIT_SECONDS" 9>&-

    verify_secret
    revoke_token "$old"
    log "the \`pi secret rollback\` commands of this rotation no longer apply: they would stop pulls"
    revoke_earlier_tokens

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

# The job can revoke only tokens whose names it knows. So if the secret has another token that
# works, this adopts that token under the name $1, or fails without a name.
check_secret() {
    local logins regions region verdict
    logins=$(secret_logins)
    regions=$(regions_with_another_token "$logins")
    for region in $regions; do
        verdict=$(test_login "$region")
        if [[ $verdict == revoked ]]; then
            log "the registry rejects the token that the secret $SECRET has in $region"
        elif [[ $1 ]]; then
            adopt_token "$1"
            return
        elif [[ $verdict == works ]]; then
            fail "nothing was changed, because $(another_token_in "$region")"
        else
            log "$verdict"
            fail "nothing was changed, because the secret $SECRET has a token in $region that is not the" \
                "job's, and the test above does not show whether it is revoked. Fix that error, and run" \
                "the job again. If you have stored that token, give its name: sh ~/rotation/run NAME"
        fi
    done
}

another_token_in() {
    echo "the secret $SECRET has a working token in $1 that is not the job's. To let the job rotate and" \
        "revoke that token, run the job with the registry's name for it: sh ~/rotation/run NAME"
}

# Records $1 as the name of the token to replace, if the secret has that token in all its regions.
# The errors do not repeat $1, which may be the token itself by mistake.
adopt_token() {
    local shown ending username logins
    shown=$(registry_token_ending "$1" adopt)
    [[ $shown ]] || fail "the registry has no token with the name that you gave"
    [[ $shown != *$'\n'* ]] || fail "the registry has several tokens with the name that you gave"
    read -r ending username <<<"$shown"

    logins=$(secret_logins)
    if [[ $ending == '?' ]]; then
        # Only a username can show that the name belongs to the secret's token.
        ending=$(jq --raw-output --slurp --arg user "$username" \
            'map(select($user == "" or .username == $user))[0].ending // "?"' <<<"$logins")
    fi
    require_everywhere "$logins" "$ending"

    [[ $shown != '?'* ]] || save "$(ending_file "$1")" echo "$ending"
    if [[ -e $STATE/current-name ]]; then
        # An unfinished rotation is given up, because its token may have leaked too.
        save earlier-names recorded_names
        rm -f "$STATE/new-name"
    fi
    save current-name printf '%s\n' "$1"
}

# Fails unless each of the logins $1 has the token with the ending $2.
require_everywhere() {
    local others regions namespace
    others=$(regions_without "$1" "$2")
    [[ $others ]] || return 0

    regions=$(regions_without "$1")
    namespace=$(jq --raw-output --slurp '.[0].namespace' <<<"$1")
    [[ $others != "$regions" ]] ||
        fail "the secret $SECRET in the namespace $namespace does not have the token that you named"
    fail "the secret $SECRET has the token that you named, but not in ${others//$'\n'/, }. First store it" \
        "in each such region, and then run the job again: pi secret rotate $SECRET -n $namespace" \
        "-r ${others%%$'\n'*} --docker-server=$registry --docker-password-stdin"
}

recorded_names() {
    local file
    for file in "$STATE"/{earlier-names,current-name,new-name}; do
        [[ ! -e $file ]] || cat "$file"
    done | LC_ALL=C sort --unique
}

# Begins a rotation, or resumes the one that an earlier run has begun.
prepare_new_token() {
    local name shown
    if [[ -e $STATE/new-name && -e $STATE/new-token ]]; then
        name=$(<"$STATE/new-name")
        shown=$(registry_token_ending "$name")
        [[ ! $shown ]] || return 0
        log "the new token $name has been revoked, so the rotation begins again"
        rm -f "$STATE/new-name" "$STATE/$(ending_file "$name")"
    fi

    if [[ -e $STATE/new-name ]]; then
        # An earlier run may have created this token, and failed to save it.
        name=$(<"$STATE/new-name")
        revoke_token "$name"
    else
        # A run that was killed just before its end has left its token.
        rm -f "$STATE/new-token"
        # The name is recorded before its token exists, so that no kill leaves an unknown token.
        name=pi-$(date --utc +%Y%m%dT%H%M%SZ)-$RANDOM
        save new-name echo "$name"
    fi

    log "creating the token $name"
    save new-token registry_create_token "$name"
}

# Stores the new token, whose name is $1, in every secret that has the old login.
store_token() {
    local shown ending username logins regions
    shown=$(registry_token_ending "$1")
    [[ $shown ]] || fail "the registry does not list the new token $1, so the job could never revoke it"
    read -r ending username <<<"$shown"
    [[ $ending != '?' ]] || save "$(ending_file "$1")" new_ending

    # With --fail-if-left, the secret is changed only after all others. So an earlier run that has
    # reached it has finished the rotation.
    logins=$(secret_logins)
    regions=$(regions_without "$logins" "$(new_ending)")
    [[ $regions ]] || return 0

    log "storing the token $1${username:+ of the user $username} in Pi"
    pi secret rotate "$SECRET" --docker-server="$registry" ${username:+--docker-username="$username"} \
        --docker-password-stdin --verify-image="$IMAGE" "${verify_options[@]}" --fail-if-left \
        <"$STATE/new-token"
}

# Tests the login in each region in which the secret is for this registry. Fails if the token has
# been replaced by hand during the rotation.
verify_secret() {
    local logins regions
    logins=$(secret_logins)
    regions=$(regions_without "$logins")
    pi secret verify "$SECRET" --region="${regions//$'\n'/,}" --image="$IMAGE" "${verify_options[@]}"

    regions=$(regions_without "$logins" "$(new_ending)")
    [[ $regions ]] || return 0
    # If the secret has the old token again, `revoke_token` reports that.
    regions=$(regions_with_another_token "$logins")
    [[ ! $regions ]] || fail "no token was revoked, because $(another_token_in "${regions//$'\n'/, }")"
}

revoke_earlier_tokens() {
    local names name
    [[ -e $STATE/earlier-names ]] || return 0
    mapfile -t names <"$STATE/earlier-names"
    for name in "${names[@]}"; do
        # After a killed adoption, the list can have the name of this rotation's token.
        [[ $name == "$(<"$STATE/new-name")" ]] || revoke_token "$name"
    done
    rm "$STATE/earlier-names"
}

# Revokes the token with the name $1, if it exists. Fails if a secret has that token, which a
# rollback or a new secret may have stored since `pi secret rotate` searched for it.
revoke_token() {
    local ending holders='' shown file
    ending=$(ending_of "$1")
    if [[ $ending ]]; then
        # An ending is saved before its token is stored. So without one, no secret has the token.
        [[ $ending == '?' ]] || holders=$(holders_of "$ending")
        [[ ! $holders ]] || fail "the token $1 was not revoked, because these secrets have it:"$'\n'"$holders"

        log "revoking the token $1"
        registry_revoke_token "$1"
        shown=$(registry_token_ending "$1")
        [[ ! $shown ]] || fail "the registry still lists the token $1 after its revocation. Run the job again"
    else
        log "the registry has no token $1, so there is none to revoke"
    fi

    file=$STATE/$(ending_file "$1")
    [[ ! -e $file ]] || rm "$file"
}

# The tokens' endings, by which the script recognises them in Pi.

# Prints the ending of the token with the name $1, "?" if it is unknown, or nothing if no such token
# exists.
ending_of() {
    local shown file
    shown=$(registry_token_ending "$1")
    file=$STATE/$(ending_file "$1")
    if [[ $shown == '?'* && -e $file ]]; then cat "$file"; else echo "${shown%%[[:space:]]*}"; fi
}

ending_file() {
    echo "ending-${1//\//%2F}"
}

new_ending() {
    sed --regexp-extended 's/.*(.{8})$/\1/' "$STATE/new-token"
}

# Prints the regions of the logins $1 that have neither the job's current token nor its new one.
regions_with_another_token() {
    local current new=''
    [[ ! -e $STATE/new-name || ! -e $STATE/new-token ]] || new=$(new_ending)
    current=$(ending_of "$(<"$STATE/current-name")")
    regions_without "$1" "$current" "$new"
}

# Prints the regions of the logins $1 whose token has none of the endings in the other arguments.
regions_without() {
    ENDINGS=${*:2} jq --raw-output --slurp '
        (env.ENDINGS | split(" ") - ["", "?"] | map(.[-8:])) as $endings
        | map(select(any(.ending | endswith($endings[]); .) | not).region) | unique[]' <<<"$1"
}

# The secrets in Pi.

# For jq: the logins of a secret. Each address has the normal spelling, in which `pi` compares them.
# shellcheck disable=SC2016
readonly LOGINS='
    def lower_keys: with_entries(.key |= ascii_downcase);
    def docker_hub: sub("^((registry(-1)?\\.)?docker\\.io|(registry\\.)?hub\\.docker\\.com)$"; "index.docker.io");
    def address: sub("^https?://"; ""; "i") | sub("^[^/]*@"; "") | capture("^(?<host>[^/]*)(?<path>.*)")
        | (.host | ascii_downcase | rtrimstr(":443") | docker_hub)
            + (.path | sub("^/v[12]/"; "/") | rtrimstr("/"));
    def logins: .data[] | @base64d | fromjson? | lower_keys | .auths // {} | to_entries[]
        | (.key | address) as $address | .value | objects | lower_keys
        | ((.auth | strings | @base64d? | capture("^(?<username>[^:]*):(?<password>.*)")) // .)
        | {$address, username, password} | select(.password | strings != "");'

# Prints, as JSON, the login of each region that `pi secret rotate` takes for the old one: the login
# for the whole registry, or else those for its paths. The arguments are options of `pi`.
logins_with_passwords() {
    pi secret get "$SECRET" --ignore-not-found "$@" --reveal --output=json |
        jq --compact-output --arg registry "$registry" "$LOGINS"'
            ($registry | address) as $host | (.items // [.])[] | (.metadata | {region, namespace}) as $place
            | [logins | select(.address | split("/")[0] == $host)]
            | (map(select(.address == $host))[] // .[]) + $place'
}

# Prints the secret's logins in all regions, with only the endings of their tokens.
secret_logins() {
    local logins
    logins=$(logins_with_passwords --all-regions |
        jq --compact-output '.ending = .password[-8:] | del(.password)')
    [[ $logins ]] || fail "the secret $SECRET has been deleted, or has no login for $registry"
    echo "$logins"
}

# Tests the secret's login in the region $1. Prints "works", "revoked", or the error of a test that
# proves neither. `pi` exits with 1 in an outage too, so only its message shows a refusal.
test_login() {
    local output refusal='401 Unauthorized: the (registry rejects the login|password expired)'
    if output=$({
        logins_with_passwords --region="$1" |
            jq --slurp --arg registry "$registry" '{auths: {($registry): .[0] | {username, password}}}' |
            pi secret create "$SECRET" --from-file=- --dry-run=client --verify-image="$IMAGE" \
                "${verify_options[@]}"
    } 2>&1); then
        echo works
    elif [[ $output =~ $refusal ]]; then
        echo revoked
    else
        echo "$output"
    fi
}

# Prints "REGION: NAMESPACE/NAME (REGISTRY)" for each secret whose payload contains the text $1,
# also in base64.
holders_of() {
    pi secret get --all-namespaces --all-regions --reveal --output=json | TEXT=$1 jq --raw-output "$LOGINS"'
        def has_text: contains(env.TEXT);
        def texts: .data[] | @base64d | ., (fromjson? | .auths[]?.auth? | strings | @base64d?);
        .items[] | [logins | select(.password | has_text).address | select(has_text | not)] as $addresses
        | select($addresses != [] or any(texts; has_text)) | .metadata
        | "\(.region): \(.namespace)/\(.name)" + ($addresses | unique | map(" (\(.))") | join(""))'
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
