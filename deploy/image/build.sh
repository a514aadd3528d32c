#!/bin/sh
# Loads the images pi-secrets:TAG and pi-secrets-setup:TAG into Docker, and prints their ids.
# pack.sh describes them.
#
# Usage: build.sh DIRECTORY_OF_PROGRAMS [TAG]     (such as target/release; default TAG: "dev")
set -eu

programs=${1:?usage: build.sh DIRECTORY_OF_PROGRAMS [TAG]}
tag=${2:-dev}
archive=$(mktemp)
trap 'rm -f "$archive"' EXIT
# With one time for both images, they share the layer of the programs.
export SOURCE_DATE_EPOCH="${SOURCE_DATE_EPOCH:-$(date +%s)}"

for image in pi-secrets pi-secrets-setup; do
    sh "$(dirname "$0")/pack.sh" "$programs" "$image" "$tag" "$archive"
    docker load --quiet <"$archive" >/dev/null
    docker image inspect --format '{{.Id}}' "$image:$tag"
done
