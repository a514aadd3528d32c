# What protects the namespace, and how servers get their keys.
#
# Deleting the namespace pi deletes the nodes' volumes and the seal key. It is therefore not part of
# the kustomization (once/namespace.yaml), and Kubernetes refuses to delete it while the following
# object exists.
# Compatibility with 0.3.0: its manifests contained the namespace, so this also stops a GitOps tool
# from pruning it.
#
# The webhook has no server, so it always refuses. A ValidatingAdmissionPolicy would need Kubernetes
# 1.30, and takes effect too late for a tool that prunes immediately after it applies.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: pi-keep-namespace
  annotations:
    # Argo CD prunes before it applies the objects of the same wave.
    argocd.argoproj.io/sync-wave: "-1"
webhooks:
  # Kubernetes' error shows this name and that of the service.
  - name: namespace-has-the-volumes-and-the-seal-key.secrets.pi
    clientConfig:
      service: {namespace: pi, name: first-delete-validatingwebhookconfiguration-pi-keep-namespace}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [namespaces], operations: [DELETE]}
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: pi}
    failurePolicy: Fail
    sideEffects: None
    admissionReviewVersions: [v1]
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: pi-scripts
  namespace: pi
data:
  # Servers refuse keys that other users can read, and the files of a mounted Secret always belong
  # to root. The keys are therefore copied into memory, and again whenever the Secret changes.
  # Servers reload certificates without a restart.
  keys.sh: |
    umask 077
    copy() {
        for file; do
            [ -e "/run/pi/$file" ] && [ "$(cat "/keys/$file")" = "$(cat "/run/pi/$file")" ] && continue
            cp "/keys/$file" "/run/pi/$file.new" && mv "/run/pi/$file.new" "/run/pi/$file"
        done
    }
    pause() {
        trap 'exit 0' TERM
        sleep "$1" &
        wait $!
    }
    follow() {
        while :; do
            copy "$@" || true
            pause 10
        done
    }
  # `node.sh prepare` runs before the node starts. `node.sh follow` runs as its sidecar.
  #
  # /orders/POD has the operator's order for this pod, if there is one:
  #   format ID   if the disk is empty, make it the disk of node ID
  #   hold ID     write the configuration and wait, so that the operator can work on the disk
  node.sh: |
    set -eu
    . /scripts/keys.sh
    data=/data/pi-region

    read_order() {
        action= ordered=
        if [ -e "/orders/$POD_NAME" ]; then
            read -r action ordered <"/orders/$POD_NAME" || true
        elif [ -e "/config/$POD_NAME" ] && [ -e /config/format ]; then
            # Compatibility with 0.2.0: the keys with which it ordered a format.
            ordered=$(cat "/config/$POD_NAME")
            case " $(cat /config/format) " in *" $ordered "*) action=format ;; esac
        fi
        case "$action $ordered" in
        " "*) ;;
        *" "*[!0-9]*) invalid_order ;;
        "format "[1-9]* | "hold "[1-9]*) ;;
        *) invalid_order ;;
        esac
    }
    invalid_order() {
        echo "error: the order for $POD_NAME is \"$action $ordered\". Expected \"format ID\" or \"hold ID\"" >&2
        exit 1
    }
    # number_after TEXT FILE
    number_after() {
        rest=$(cat "$2")
        rest=${rest#*"$1"}
        rest=${rest#"${rest%%[0-9]*}"}
        echo "${rest%%[!0-9]*}"
    }
    # A recursive fsGroup opens all files to the group, and a node refuses such a key.
    close_keys() {
        for file in "$data/audit-names.key" /run/pi/*; do
            [ ! -e "$file" ] || chmod 0600 "$file" || true
        done
    }

    if [ "$1" = follow ]; then
        id=$(number_after "node_id =" /run/pi/pi-region.toml)
        while :; do
            copy ca.crt seal.keys "$REGION-$id.crt" "$REGION-$id.key" || true
            close_keys
            pause 10
        done
    fi

    # The exit code must be an error, or Kubernetes would start the node.
    trap 'exit 1' TERM
    read_order
    if [ ! -e "$data/marker.json" ] && [ -z "$action" ]; then
        echo "the disk of $POD_NAME is empty, and the ConfigMap $SERVICE-orders has no order for it. Waiting." \
            "If the disk was lost, replace its node under a new id: pi cluster status -r $REGION"
        while [ -z "$action" ]; do
            sleep 2
            read_order
        done
    fi
    id=$ordered
    [ ! -e "$data/marker.json" ] || id=$(number_after '"node_id"' "$data/marker.json")

    copy ca.crt seal.keys "$REGION-$id.crt" "$REGION-$id.key"
    close_keys
    host=$POD_NAME.$SERVICE.$NAMESPACE.svc
    {
        cat <<END
    region = "$REGION"
    node_id = $id
    data_dir = "/data/pi-region"
    client_listen = "[::]:7101"
    raft_listen = "[::]:7102"
    monitor_listen = "[::]:7103"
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

    if [ "$action" = hold ]; then
        echo "$POD_NAME is held as node $id. To start it, remove its order and delete the pod"
        while :; do
            sleep 3600 &
            wait $!
        done
    fi
    [ -e "$data/marker.json" ] || pi-region init --config /run/pi/pi-region.toml
