#!/bin/sh
# Restarts an existing stack with the current images. It deletes no volume.
#
# Usage: upgrade.sh     (the project is $COMPOSE_PROJECT_NAME, or else the one in .env)
set -eu

cd -P "$(dirname "$0")"

fail() {
    echo "error: $*" >&2
    exit 1
}

[ $# = 0 ] || fail "upgrade.sh takes no argument. Name the project in .env: COMPOSE_PROJECT_NAME=$1"
[ -e cluster/made ] || fail "there is no stack in $PWD. To create one: docker-compose up -d"

image=$(docker-compose config | sed -n 's/^ *image: \(.*pi-secrets-setup.*\)/\1/p')
docker image inspect "$image" >/dev/null 2>&1 ||
    fail "the image $image does not exist. To build it: deploy/image/build.sh target/release"

# `up` alone skips services that have a profile, such as the kubelet, even if they are running.
services=$(docker-compose --profile spare --profile kubelet ps --services --filter status=running)
docker-compose up -d
# shellcheck disable=SC2086 # One service a line.
[ -z "$services" ] || docker-compose up -d --no-deps $services
