# Runs in the container `setup`: makes the authority, certificates, the first operator, the keys that payloads are sealed with, and
# formats the nodes' disks. /cluster is the directory `cluster` beside compose.yaml; each server sees its own part of it alone.
#
#   setup.sh              the whole cluster, once
#   setup.sh node R ID    one more node ID of region R, in place of another one
#   setup.sh kubelet      hands cluster/operator/kubelet.yaml, a kubelet's credential, to the kubelet
set -eu
umask 077

# What node $2 of region $1 reads, in /cluster/nodes, and its disk.
node() {
    dir=/cluster/nodes/$1-$2
    mkdir -p /cluster/nodes
    # Fails where there is such a node: an id is never used twice.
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

# Not again, whatever is missing: a node that lost its disk is replaced, never formatted anew under its id.
if [ -e /cluster/made ]; then
    echo "the cluster was made before; nothing to do"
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

# The operator's files belong to whoever the directory does.
chown -R --reference=/cluster /cluster/operator /cluster/ca /cluster/seal
echo made >/cluster/made
