#!/bin/bash
# Stands in for kubelogin and for the browser that it opens. It logs in to Gitea by the
# authorization-code flow with PKCE, and caches the ID token. The file ~/sso-login has the person's
# name and password, and ~/sso-ca.crt has Gitea's CA.
set -euo pipefail

cache=~/.kube/cache/oidc-login
redirect=http://localhost:8000
scope=openid

case $1 in
    clean) exec rm -rf "$cache" ;;
    get-token) shift ;;
    *) exit 64 ;;
esac
for option; do
    case $option in
        --oidc-issuer-url=*) issuer=${option#*=} ;;
        --oidc-client-id=*) client=${option#*=} ;;
        --oidc-extra-scope=*) scope+=+${option#*=} ;;
        *) exit 64 ;;
    esac
done

# Follows no redirect, so nothing needs to listen at the redirect URL.
browse() {
    curl --disable --silent --show-error --fail --noproxy '*' --cacert ~/sso-ca.crt \
        --cookie "$cache/cookies" --cookie-jar "$cache/cookies" "$@"
}

# Prints the value of the hidden field that protects the form on standard input.
csrf_token() { sed -n 's/.*name="_csrf" value="\([^"]*\)".*/\1/p' | sed -n 1p; }

log_in() {
    local user password verifier challenge request csrf back
    read -r user password <~/sso-login
    csrf=$(browse "$issuer/user/login" | csrf_token)
    browse "$issuer/user/login" -d "_csrf=$csrf&user_name=$user&password=$password" >/dev/null

    verifier=$(openssl rand -hex 32)
    challenge=$(printf %s "$verifier" | openssl dgst -sha256 -binary | basenc --base64url | tr -d =)
    request="client_id=$client&redirect_uri=$redirect&scope=$scope&state=state"
    csrf=$(browse --get "$issuer/login/oauth/authorize" -d "$request&response_type=code" \
        -d "code_challenge=$challenge&code_challenge_method=S256" | csrf_token)
    back=$(browse "$issuer/login/oauth/grant" -d "$request&_csrf=$csrf&granted=true" \
        --output /dev/null --write-out '%{redirect_url}')
    [[ $back =~ code=([^&]+) ]]

    browse "$issuer/login/oauth/access_token" -d "grant_type=authorization_code&code=${BASH_REMATCH[1]}" \
        -d "client_id=$client&redirect_uri=$redirect&code_verifier=$verifier" | jq -ej .id_token
}

mkdir -p "$cache"
if [ ! -s "$cache/token" ]; then log_in >"$cache/token"; fi
jq --rawfile token "$cache/token" '{apiVersion, kind, status: {token: $token}}' <<<"$KUBERNETES_EXEC_INFO"
