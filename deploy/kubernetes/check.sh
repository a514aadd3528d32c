#!/bin/sh
# Runs the containers of a node's pod in Docker, with the users, permissions and files that
# Kubernetes would give them. Checks that the keys are copied, the disk is formatted, the node
# serves, reloads a certificate and keeps its id, and that a lost disk stays empty. Called by
# ../check.sh.
# A gateway's pod runs beside it; both are probed and scraped from outside their containers.
#
# Usage: PI_BIN_DIR=DIRECTORY_OF_PROGRAMS check.sh EMPTY_DIRECTORY
set -eu

command -v curl >/dev/null || { echo "SKIPPED kubernetes containers: curl is not installed"; exit 0; }
here=$(cd "$(dirname "$0")" && pwd)
name="pi-check-$$"
work=$1
mkdir -p "$work/run" "$work/data" "$work/gateway-run" "$work/orders"
cd "$work"

clean() {
    code=$?
    trap - EXIT
    [ "$code" = 0 ] || docker logs --tail 20 "$name-node" >&2 || true
    docker rm --force --volumes "$name-node" "$name-keys" "$name-prepare" "$name-gateway" >/dev/null 2>&1 || true
    docker network rm "$name" >/dev/null 2>&1 || true
    docker rmi "pi-secrets:$name" "pi-secrets-setup:$name" >/dev/null 2>&1 || true
    exit "$code"
}
trap clean EXIT
trap 'exit 130' INT TERM

fail() {
    echo "$*" >&2
    exit 1
}

# logs TEXT [CONTAINER]: waits up to a minute until the node, or CONTAINER, logs the text.
logs() {
    tries=0
    until docker logs "$name-${2:-node}" 2>&1 | grep -q "$1"; do
        tries=$((tries + 1))
        [ "$tries" -lt 60 ] || fail "the node never logged: $1"
        sleep 1
    done
}

# answers STATUS CURL_ARGUMENT…: waits for this HTTP status, for a minute at most.
answers() {
    status=$1 tries=0
    shift
    until [ "$(curl --silent --noproxy '*' --max-time 5 --output answer --write-out '%{http_code}' "$@")" = "$status" ]; do
        tries=$((tries + 1))
        [ "$tries" -lt 60 ] || fail "never got HTTP status $status: $*"
        sleep 1
    done
}

# probe STATUS ADDRESS/PATH: like Kubernetes, which sends no certificate and verifies none.
probe() {
    answers "$1" --insecure "https://$2"
}

# scrape ADDRESS: like Prometheus with monitoring.yaml.
scrape() {
    answers 200 --cacert ca/ca.crt --cert scraper/scraper-prometheus.crt --key scraper/scraper-prometheus.key \
        --connect-to "::$1" https://pi-monitor.invalid/metrics
    probe 401 "$1/metrics"
}

# confined PROGRAM… : runs with the restrictions of the pods' security contexts.
confined() {
    docker run --user 65532:65532 --read-only --cap-drop ALL --security-opt no-new-privileges --network "$name" "$@"
}

# container PROGRAM… : runs in the node's pod.
container() {
    confined -v "$work/run:/run/pi" -v "$work/data:/data" "$@"
}

# of_node DOCKER_OPTION… : adds the settings of the containers `prepare` and `keys`.
of_node() {
    container -v "$work/pi-scripts:/scripts:ro" -v "$work/pi-us-central1:/config:ro" -v "$work/keys:/keys:ro" \
        -v "$work/orders:/orders:ro" -e REGION=us-central1 -e SERVICE=pi-us-central1 -e POD_NAME=pi-us-central1-0 -e NAMESPACE=pi "$@"
}

# A Secret's files belong to root, and the pod's group may read them.
as_secret() {
    chown 0:65532 "$@"
    chmod 0440 "$@"
}

sh "$here/../image/build.sh" "$PI_BIN_DIR" "$name" >build.log 2>&1 || fail "$(cat build.log)"
"${PYTHON:-python3}" "$here/validate.py" --write-config-maps "$work" "$here/common.yaml" "$here/region.yaml" \
    "$here/gateway.yaml" "$here/kubelet.yaml"
PI_KUBELET_NODE_NAME=m1 "$PI_BIN_DIR/pi-kubelet" --config pi-kubelet/pi-kubelet.toml --dump-config >/dev/null
{
    "$PI_BIN_DIR/pi-region" cert ca --cluster pi --dir ca
    "$PI_BIN_DIR/pi-region" cert node --region us-central1 --node-id 1 --ca ca --out keys
    "$PI_BIN_DIR/pi-region" cert node --region us-central1 --node-id 1 --ca ca --out renewed
    "$PI_BIN_DIR/pi-region" cert gateway --name gw --san 127.0.0.1 --ca ca --out gateway-run
    "$PI_BIN_DIR/pi-region" cert scraper --name prometheus --ca ca --out scraper
    "$PI_BIN_DIR/pi-region" seal key-file keys/seal.keys
} >made.log
"$PI_BIN_DIR/pi" credential create root --operator --offline --output root.yaml >keys/operator.toml 2>>made.log
cp ca/ca.crt keys/
as_secret keys/* renewed/*
chmod 0755 keys
chown 0:65532 run data
chmod 2775 run data
cp ca/ca.crt gateway-run/
chown -R 65532:65532 gateway-run

docker network create "$name" >/dev/null
confined --detach --name "$name-gateway" -p 127.0.0.1::7100 -p 127.0.0.1::7104 --dns 127.0.0.1 \
    -v "$work/gateway-run:/run/pi" -v "$work/pi-gateway:/config:ro" \
    --entrypoint /usr/bin/pi-gateway "pi-secrets:$name" --config /config/pi-gateway.toml >/dev/null
gateway=$(docker port "$name-gateway" 7104)
probe 200 "$gateway/livez"
probe 503 "$gateway/readyz"
scrape "$gateway"

echo "format 1" >orders/pi-us-central1-0
of_node --rm "pi-secrets-setup:$name" /scripts/node.sh prepare >prepare.log 2>&1 || fail "$(cat prepare.log)"
host=pi-us-central1-0.pi-us-central1.pi.svc
container --detach --name "$name-node" --network-alias "$host" -p 127.0.0.1::7103 \
    "pi-secrets:$name" serve --config /run/pi/pi-region.toml >/dev/null
of_node --detach --name "$name-keys" "pi-secrets-setup:$name" /scripts/node.sh follow >/dev/null
logs '"serving"'
node=$(docker port "$name-node" 7103)
probe 503 "$node/readyz"
scrape "$node"
# The Service routes only to ready gateways, so an unformed node must be enough to make one ready.
probe 200 "$gateway/readyz"
export PI_CONFIG="$work/config"
{
    "$PI_BIN_DIR/pi" config set-cluster pi --server "$(docker port "$name-gateway" 7100)" \
        --certificate-authority "$work/ca/ca.crt" &&
        "$PI_BIN_DIR/pi" config set-credentials root --from-file root.yaml &&
        "$PI_BIN_DIR/pi" config set-context operator --cluster pi --user root &&
        "$PI_BIN_DIR/pi" config use-context operator --operator &&
        "$PI_BIN_DIR/pi" cluster form -r us-central1 --node "1=$host:7102,$host:7101"
} >form.log 2>&1 || fail "$(cat form.log)"
probe 200 "$node/readyz"
echo "  kubernetes: probes and scrapes work over TLS, and the region is formed through a ready gateway"

mv renewed/* keys/
logs 'reloaded the TLS certificates'

docker rm --force "$name-node" >/dev/null
probe 503 "$gateway/readyz"
probe 200 "$gateway/livez"
# As through `kubectl port-forward`: a gateway that is not ready still reports on the region.
"$PI_BIN_DIR/pi" cluster status -r us-central1 --server "$(docker port "$name-gateway" 7100)" \
    --certificate-authority ca/ca.crt >status.log 2>&1 || true
grep -q "none of the region's nodes is reachable (the gateway tried $host" status.log || fail "$(cat status.log)"

# An order with another id must not change the disk, and a recursive fsGroup must not stop the node.
docker rm --force "$name-keys" >/dev/null
echo "format 7" >orders/pi-us-central1-0
chmod -R g+rw data
of_node --rm "pi-secrets-setup:$name" /scripts/node.sh prepare >prepare.log 2>&1 || fail "$(cat prepare.log)"
container --detach --name "$name-node" "pi-secrets:$name" serve --config /run/pi/pi-region.toml >/dev/null
logs '"serving"'
docker rm --force "$name-node" >/dev/null

rm -r data/pi-region orders/pi-us-central1-0
of_node --detach --name "$name-prepare" "pi-secrets-setup:$name" /scripts/node.sh prepare >/dev/null
logs 'has no order for it' prepare
echo "hold 1" >orders/pi-us-central1-0
logs 'is held as node 1' prepare
[ ! -e data/pi-region ] || fail "a disk was formatted without an order"
echo "  kubernetes: a node's pod serves, reloads its certificate, keeps its id, and does not reformat a lost disk"
