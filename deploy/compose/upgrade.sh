#!/bin/sh
# Restarts an existing stack with the current images, on the volumes that hold its data.
#
# Volumes belong to a Compose project.
# Compatibility with 0.1.0: it named the project after this directory; later releases name it in
# .env. This script finds the project with the data and writes its name to .env, so that later
# docker-compose commands use it too. It deletes no volume.
#
# Usage: upgrade.sh [PROJECT]     (default: $COMPOSE_PROJECT_NAME, or else the project with the data)
set -eu

cd -P "$(dirname "$0")"

fail() {
    echo "error: $*" >&2
    exit 1
}

# Prints the volumes of project $1 that exist.
volumes() {
    for volume in $declared; do
        echo "$existing" | grep -Fx "$1_$volume" || true
    done
}

# Prints "yes" if a volume of project $1 holds a node's data. Creates no volume.
has_data() {
    mounts=$(volumes "$1" | sed 's|.*|--volume=&:/disks/&:ro|')
    [ -n "$mounts" ] || return 0
    # shellcheck disable=SC2086 # One option a line.
    docker run --rm --network none $mounts "$image" \
        -c 'set -- /disks/*/marker.json; [ ! -e "$1" ] || echo yes'
}

# Prints, in format $2, each running container that project $1 started from this directory.
running() {
    label=com.docker.compose
    for id in $(docker ps --quiet --filter "label=$label.project=$1"); do
        dir=$(docker inspect --format "{{index .Config.Labels \"$label.project.working_dir\"}}" "$id")
        [ ! "$dir" -ef . ] || docker inspect --format "$2" "$id"
    done
}

[ -e cluster/made ] || fail "there is no stack in $PWD. To create one: docker-compose up -d"

declared=$(docker-compose config --volumes)
existing=$(docker volume ls --quiet)
image=$(docker-compose config | sed -n 's/^ *image: \(.*pi-secrets-setup.*\)/\1/p')
docker image inspect "$image" >/dev/null 2>&1 ||
    fail "the image $image does not exist. To build it: deploy/image/build.sh target/release"

touch .env
configured=$(sed -n 's/^COMPOSE_PROJECT_NAME=//p' .env | tail -1 | tr -d "\"'")
by_directory=$(basename "$PWD" | tr '[:upper:]' '[:lower:]' | tr -cd 'a-z0-9_-')
known=$(printf '%s\n' "$configured" "$by_directory" | sort -u | xargs)
named=${1:-${COMPOSE_PROJECT_NAME:-}}

project=
for candidate in ${named:-$known}; do
    found=$(has_data "$candidate")
    [ -n "$found" ] || continue
    [ -z "$project" ] || fail "the projects $project and $candidate both have data. Nothing was" \
        "changed. \`docker ps\` shows which one runs. Name it: sh upgrade.sh PROJECT"
    project=$candidate
done
[ -n "$project" ] || fail "no volume holds a node's data (projects: ${named:-$known}). Nothing was" \
    "changed. Find the project with \`docker volume ls\`, and name it: sh upgrade.sh PROJECT"

# Containers of another project would share the keys in ./cluster and the gateway's port.
for other in $known; do
    [ "$other" != "$project" ] || continue
    running "$other" '{{.Id}}' | xargs -r docker stop >/dev/null
    unused=$(volumes "$other" | xargs)
    [ -z "$unused" ] || echo "note: this stack does not use the volumes $unused"
done

if [ "$project" != "$configured" ]; then
    others=$(sed '/^COMPOSE_PROJECT_NAME=/d' .env)
    printf '%s\nCOMPOSE_PROJECT_NAME=%s\n' "$others" "$project" >.env
fi
echo "upgrading the project $project"
export COMPOSE_PROJECT_NAME="$project"

# `up` alone skips services that have a profile, such as the kubelet, even if they are running.
services=$(running "$project" '{{index .Config.Labels "com.docker.compose.service"}}')
docker-compose up -d
# shellcheck disable=SC2086 # One service a line.
[ -z "$services" ] || docker-compose up -d --no-deps $services
