# Runs in the container `setup`, as a wrapper of `pi-region generate` and `pi-region install`.
# /cluster is the directory `cluster` next to compose.yaml; each server mounts only its own part.
#
#   setup.sh              creates the whole cluster, once
#   setup.sh node R ID    adds node ID of region R to cluster/cluster.toml, and prepares it
#   setup.sh kubelet      gives the kubelet its credential, cluster/operator/kubelet.yaml
#
# shellcheck shell=sh
set -eu
umask 077
file=/cluster/cluster.toml

# Writes the cluster file. Its arguments are the nodes' services, such as us-central1-1.
describe() {
    cat >"$file" <<END
name = "pi-compose"
gateways = ["127.0.0.1"]
gateway_names = ["localhost", "gateway"]
END
    for region in us-central1 eu-west1; do
        echo "regions.$region.settings = { data_dir = \"/var/lib/pi-region\", backup.dir = \"\" }" >>"$file"
    done
    for service; do list "${service##*/}"; done
}

# Adds the node of service $1 to the cluster file, unless it is there.
list() {
    case $(cat "$file") in
    *"\"$1\""*) ;;
    *) echo "regions.${1%-*}.nodes.${1##*-} = \"$1\"" >>"$file" ;;
    esac
}

# Installs the files of service $1 in /cluster/nodes, and formats its disk.
node() {
    dir=/cluster/nodes/$1
    mkdir -p /cluster/nodes
    # Fails if the node already exists, because an id must never be reused.
    mkdir "$dir"
    # The service mounts its files at /etc/pi. Its disk is mounted at another path here, so the
    # directory that `install` formats is only a temporary one of this container.
    pi-region install "/cluster/hosts/$1" --root /etc/pi >/dev/null
    pi-region init --config /etc/pi/etc/pi-region.toml --set "data_dir=/disks/$1"
    mv /etc/pi/etc/pi-region.toml /etc/pi/etc "$dir/"
    rm -r /var/lib/pi-region
    chown -R 65532:65532 "$dir" "/disks/$1"
}

# Creates the cluster file and `keys` of a stack that has its keys in `ca` and `seal`.
import() {
    for region in us-central1 eu-west1; do
        mkdir -p "/cluster/keys/regions/$region"
        cp -n "/cluster/seal/$region.keys" "/cluster/keys/regions/$region/seal.keys"
    done
    cp -n /cluster/operator/operator.toml /cluster/keys/
    describe /cluster/nodes/*
    pi-region generate "$file" --import /cluster >/dev/null
}

# The operator's files get the same owner as the directory.
hand_over() {
    for name in .gitignore cluster.toml config hosts keys operator prometheus; do
        [ ! -e "/cluster/$name" ] || chown -R --reference=/cluster "/cluster/$name"
    done
}

# Under another project name, Compose creates new, empty volumes. Failing here keeps the servers
# from starting on them.
has_data() {
    set -- /disks/*/marker.json
    [ -e "$1" ]
}
if [ -e /cluster/made ] && ! has_data; then
    echo "error: ./cluster belongs to an existing stack, but all volumes of this project are empty." >&2
    echo "\`docker volume ls\` shows the project that has the data. Write its name into .env." >&2
    echo "For a stack of release 0.1.0, that line is COMPOSE_PROJECT_NAME=compose" >&2
    echo "If you deleted the volumes on purpose, empty ./cluster to create a new stack." >&2
    echo "Keep a copy of ./cluster first: no backup can be read without its keys." >&2
    exit 1
fi

case ${1:-all} in
node)
    trap hand_over EXIT
    [ -e /cluster/keys/ca/ca.crt ] || import
    # `pi-region` reads only keys that belong to its own user.
    chown -R 0:0 /cluster/keys
    list "$2-$3"
    pi-region generate "$file" >/dev/null
    node "$2-$3"
    exit
    ;;
kubelet)
    mkdir -p /cluster/kubelet
    cp /cluster/operator/kubelet.yaml /cluster/operator/ca.crt /cluster/kubelet/
    chown -R 65532:65532 /cluster/kubelet
    exit
    ;;
esac

# Never repeat the setup, even if files are missing: a node that lost its disk must be replaced, not
# reformatted under the same id.
if [ -e /cluster/made ]; then
    echo "the cluster already exists; nothing to do"
    exit 0
fi

trap hand_over EXIT
mkdir /cluster/operator /cluster/gateway
set -- us-central1-1 us-central1-2 us-central1-3 eu-west1-1 eu-west1-2 eu-west1-3
describe "$@"
pi-region generate "$file" --new >/dev/null
for service; do node "$service"; done

# The gateway's configuration is pi-gateway.toml, next to compose.yaml.
cd /cluster/keys
cp gateways/127.0.0.1.crt /cluster/gateway/gateway-gw-1.crt
cp gateways/127.0.0.1.key /cluster/gateway/gateway-gw-1.key
cp ca/ca.crt /cluster/gateway/
chown -R 65532:65532 /cluster/gateway

cp ca/ca.crt root.yaml /cluster/config /cluster/operator/
echo made >/cluster/made
