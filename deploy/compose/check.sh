#!/bin/sh
# Starts a separate copy of the stack in compose.yaml, follows ../README.md, upgrades the stack,
# disconnects one node, wipes another node's disk, and cleans up. Called by ../check.sh.
#
# Usage: PI_BIN_DIR=DIRECTORY_OF_PROGRAMS check.sh EMPTY_DIRECTORY
set -eu

here=$(cd "$(dirname "$0")" && pwd)
pi=${PI:-$PI_BIN_DIR/pi}
# The stack starts without .env, so the project is named after the directory.
project=pi-check-$$
renamed=$project-renamed
stack=$1/$project
unset COMPOSE_PROJECT_NAME
export PI_TAG="check-$$" PI_PORT=0
export PI_CONFIG="$stack/cluster/operator/config" COMPOSE_FILE=compose.yaml

clean() {
    code=$?
    trap - EXIT
    [ "$code" = 0 ] || docker-compose logs --no-color --tail=20 >&2 || true
    for name in "$project" "$renamed"; do
        docker-compose -p "$name" --profile spare --profile kubelet down --volumes --timeout 5 >/dev/null 2>&1 || true
    done
    for tag in "check-$$" "check-$$-next"; do
        docker rmi "pi-secrets:$tag" "pi-secrets-setup:$tag" >/dev/null 2>&1 || true
    done
    exit "$code"
}

say() { echo "  compose: $*"; }

fail() {
    echo "$*" >&2
    cat last.log >&2
    exit 1
}

# refused TEXT COMMAND…: the command must fail and print the text.
refused() {
    text=$1
    shift
    if "$@" >last.log 2>&1; then fail "expected a failure, but the command succeeded: $*"; fi
    grep -q "$text" last.log || fail "did not print \"$text\": $*"
}

# eventually COMMAND…: retries until the command succeeds, for up to 90 s.
eventually() {
    tries=0
    until "$@" >last.log 2>&1; do
        tries=$((tries + 1))
        [ "$tries" -lt 90 ] || fail "never succeeded: $*"
        sleep 1
    done
}

# A busy machine causes warnings, such as SLOW_NODE.
healthy() { "$pi" cluster status --ignore-warnings "$@"; }

# Writes the secret $1 to us-central1 and reads it back. Safe to retry after an unknown outcome.
write() {
    echo "password-of-$1" | "$pi" secret create "$1" --docker-server=registry.example.com --docker-username=bob \
        --docker-password-stdin -r us-central1 || true
    reads_back "$1"
}

reads_back() {
    "$pi" secret get "$1" --reveal -o yaml -r us-central1 | sed -n 's/^  .dockerconfigjson: //p' | base64 -d |
        grep -q "password-of-$1"
}

mkdir -p "$stack/cluster"
cp "$here"/*.yaml "$here"/*.toml "$here"/setup.sh "$here"/upgrade.sh "$stack/"
cd "$stack"
trap clean EXIT
trap 'exit 130' INT TERM

sh "$here/../image/build.sh" "$PI_BIN_DIR" "$PI_TAG" >build.log 2>&1 || { cat build.log >&2; exit 1; }
docker-compose up -d >up.log 2>&1 || { cat up.log >&2; exit 1; }
# The gateway gets any free port when it starts.
find_gateway() {
    "$pi" config set-cluster pi-compose --server "$(docker-compose port gateway 7100)" \
        --certificate-authority "$PWD/cluster/operator/ca.crt" >/dev/null
}
find_gateway
"$pi" cluster form -f cluster/cluster.toml >last.log 2>&1 || fail "the regions were not formed"
eventually healthy --all-regions
say "two regions of three nodes are serving"

"$pi" credential create alice --tenant acme --role admin --output cluster/operator/alice.yaml >/dev/null 2>&1
"$pi" config import cluster/operator/alice.yaml >/dev/null
"$pi" config set-context alice --region us-central1 >/dev/null
"$pi" config use-context alice >/dev/null
eventually write first
say "a secret is written and read back"

"$pi" credential create m1 --kubelet m1 --region us-central1 --output cluster/operator/kubelet.yaml >/dev/null 2>&1
docker-compose run --rm setup /setup.sh kubelet >/dev/null 2>&1
docker-compose up -d kubelet >/dev/null 2>&1
machine_is_ready() { "$pi" machine list -r us-central1 | grep -q 'm1 .*Ready'; }
eventually machine_is_ready
say "a kubelet has registered its machine"

echo "COMPOSE_PROJECT_NAME=$renamed" >.env
refused . docker-compose up -d
[ -z "$(docker ps --quiet --filter "label=com.docker.compose.project=$renamed")" ] || fail "servers run on empty volumes"
docker-compose logs --no-color setup | grep -q COMPOSE_PROJECT_NAME= || fail "setup does not name the remedy"
say "under another project name, no server starts on the empty volumes"

for image in pi-secrets pi-secrets-setup; do
    docker tag "$image:$PI_TAG" "$image:$PI_TAG-next"
done
PI_TAG=$PI_TAG-next
echo "COMPOSE_PROJECT_NAME=$project" >.env
sh upgrade.sh >last.log 2>&1 || fail "upgrade.sh failed"
images=$(docker ps --filter "label=com.docker.compose.project=$project" --format '{{.Image}}' | uniq -c | xargs)
[ "$images" = "8 pi-secrets:$PI_TAG" ] || fail "expected 8 servers with the new image, found: $images"
find_gateway
eventually reads_back first
eventually healthy --all-regions
say "after upgrade.sh, all servers run the new image"

network=${project}_default
leader=$("$pi" cluster status -r us-central1 | sed -n 's/.*leader node \([0-9]*\).*/\1/p')
container=$(docker-compose ps -q "us-central1-$leader")
docker network disconnect "$network" "$container"
eventually write without-network
docker network connect --alias "us-central1-$leader" "$network" "$container"
eventually healthy -r us-central1
say "the leader was disconnected: writes continued, and the node rejoined"

# The container `setup`, although stopped, also holds the volumes.
docker-compose rm --stop --force us-central1-2 setup >/dev/null 2>&1
docker volume rm "${project}_us-central1-2" >/dev/null
docker-compose up -d us-central1-2 >/dev/null 2>&1
refuses_its_disk() { docker-compose logs --no-color us-central1-2 | grep -q 'replace-node'; }
eventually refuses_its_disk
eventually write without-disk
docker-compose rm --stop --force us-central1-2 >/dev/null 2>&1
# Gives `cluster` the layout of a stack without a cluster file, from which `setup.sh` must import.
# shellcheck disable=SC2016 # The container's shell expands the variable.
docker-compose run --rm setup -ec 'cd /cluster; mkdir seal; mv keys/ca .; mv keys/operator.toml operator/
    for region in us-central1 eu-west1; do mv keys/regions/$region/seal.keys seal/$region.keys; done
    rm -r cluster.toml config hosts keys prometheus' >last.log 2>&1 || fail "cannot change the layout"
docker-compose run --rm setup /setup.sh node us-central1 4 >last.log 2>&1 || fail "setup.sh node failed"
docker-compose up -d us-central1-4 >/dev/null 2>&1
sed -i 's/^regions.us-central1.nodes.2 = .*/regions.us-central1.removed = [2]/' cluster/cluster.toml
"$pi" cluster apply -f cluster/cluster.toml >last.log 2>&1 || fail "node 2 was not replaced"
eventually healthy -r us-central1
for name in first without-network without-disk; do
    reads_back "$name"
done
say "node 2 lost its disk, was rejected and was replaced by node 4; no secret was lost"
