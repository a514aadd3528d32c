# The namespace, and how servers get their keys.
apiVersion: v1
kind: Namespace
metadata:
  name: pi
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: pi-scripts
  namespace: pi
data:
  # Servers refuse keys that others than their own user can read, and the files of a mounted Secret always belong to root. These are
  # copied into memory, and again when the Secret changes: servers take new certificates up without a restart.
  keys.sh: |
    umask 077
    copy() {
        for file; do
            [ -e "/run/pi/$file" ] && [ "$(cat "/keys/$file")" = "$(cat "/run/pi/$file")" ] && continue
            cp "/keys/$file" "/run/pi/$file.new" && mv "/run/pi/$file.new" "/run/pi/$file"
        done
    }
    follow() {
        trap 'exit 0' TERM
        while :; do
            copy "$@" || true
            sleep 10 &
            wait $!
        done
    }
  # node.sh prepare: once, before the node starts. node.sh follow: beside it.
  node.sh: |
    set -eu
    . /scripts/keys.sh
    id=$(cat "/config/$POD_NAME")
    files="ca.crt seal.keys $REGION-$id.crt $REGION-$id.key"
    [ "$1" != follow ] || follow $files
    copy $files
    host=$POD_NAME.$SERVICE.$NAMESPACE.svc
    {
        cat <<END
    region = "$REGION"
    node_id = $id
    data_dir = "/data/pi-region"
    client_listen = "0.0.0.0:7101"
    raft_listen = "0.0.0.0:7102"
    monitor_listen = "0.0.0.0:7103"
    client_address = "$host:7101"
    raft_address = "$host:7102"
    END
        cat /config/pi-region.toml
        cat <<END
    [tls]
    ca = "/run/pi/ca.crt"
    certificate = "/run/pi/$REGION-$id.crt"
    key = "/run/pi/$REGION-$id.key"
    [monitor]
    ca = "/run/pi/ca.crt"
    certificate = "/run/pi/$REGION-$id.crt"
    key = "/run/pi/$REGION-$id.key"
    END
        cat /keys/operator.toml
    } >/run/pi/pi-region.toml
    # A disk is formatted only while its node's id is listed. One that is lost later stays so: the node is replaced.
    case " $(cat /config/format) " in
    *" $id "*) [ -e /data/pi-region/marker.json ] || pi-region init --config /run/pi/pi-region.toml ;;
    esac
