# Runs in the container `setup`. Creates the CA, the certificates, the first operator and the
# encryption keys, and formats the nodes' disks. /cluster is the directory `cluster` next to
# compose.yaml; each server mounts only its own part of it.
#
#   setup.sh              creates the whole cluster, once
#   setup.sh node R ID    prepares node ID of region R, to replace another node
#   setup.sh kubelet      gives the kubelet its credential, cluster/operator/kubelet.yaml
set -eu
umask 077

# Creates the files of node $2 of region $1 in /cluster/nodes, and formats its disk.
node() {
    dir=/cluster/nodes/$1-$2
    mkdir -p /cluster/nodes
    # Fails if the node already exists, because an id must never be reused.
    mkdir "$dir"
    pi-region cert node --region "$1" --node-id "$2" --ca /cluster/ca --out "$dir" >/dev/null
    cp /cluster/ca/ca.crt "/cluster/seal/$1.keys" "$dir/"
    {
        cat <<END
cluster = "pi-compose"
region = "$1"
node_id = $2
data_dir = "/var/lib/pi-region"
client_listen = "0.0.0.0:7101"
raft_listen = "0.0.0.0:7102"
client_address = "$1-$2:7101"
raft_address = "$1-$2:7102"

[tls]
ca = "/etc/pi/ca.crt"
certificate = "/etc/pi/$1-$2.crt"
key = "/etc/pi/$1-$2.key"

[seal]
provider = "key-file"
path = "/etc/pi/$1.keys"

END
        cat /cluster/operator/operator.toml
    } >"$dir/pi-region.toml"
    pi-region init --config "$dir/pi-region.toml" --set "data_dir=/disks/$1-$2"
    chown -R 65532:65532 "$dir" "/disks/$1-$2"
}

# Under another project name, Compose creates new, empty volumes. Failing here keeps the servers
# from starting on them.
has_data() {
    set -- /disks/*/marker.json
    [ -e "$1" ]
}
if [ -e /cluster/made ] && ! has_data; then
    echo "error: ./cluster belongs to an existing stack, but all volumes of this project are empty." >&2
    echo "A stack of release 0.1.0 has its volumes under another project name. To use them: sh upgrade.sh" >&2
    echo "If you deleted the volumes on purpose, empty ./cluster to create a new stack." >&2
    echo "Keep a copy of ./cluster/seal first: no backup can be read without it." >&2
    exit 1
fi

case ${1:-all} in
node)
    node "$2" "$3"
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

pi-region cert ca --cluster pi-compose --dir /cluster/ca >/dev/null
mkdir /cluster/operator
pi credential create root --operator --offline --output /cluster/operator/root.yaml >/cluster/operator/operator.toml
cp /cluster/ca/ca.crt /cluster/operator/

mkdir /cluster/seal
for region in us-central1 eu-west1; do
    pi-region seal key-file "/cluster/seal/$region.keys" >/dev/null
    for id in 1 2 3; do
        node "$region" "$id"
    done
done

mkdir /cluster/gateway
pi-region cert gateway --name gw-1 --san localhost --san 127.0.0.1 --san gateway --ca /cluster/ca --out /cluster/gateway >/dev/null
cp /cluster/ca/ca.crt /cluster/gateway/
chown -R 65532:65532 /cluster/gateway

# The operator's files get the same owner as the directory.
chown -R --reference=/cluster /cluster/operator /cluster/ca /cluster/seal
echo made >/cluster/made
