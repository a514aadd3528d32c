#!/bin/sh
# Packs compiled programs into an image, without a base image or a container engine. The archive has
# the OCI layout, and the file manifest.json that `docker load` reads.
#
# The libraries and CA certificates are copied from this machine, so its glibc must be at least as
# new as the one that the programs were built with. Equal files and an equal SOURCE_DATE_EPOCH give
# an equal archive.
#
# Usage: pack.sh DIRECTORY_OF_PROGRAMS IMAGE TAG ARCHIVE
#   pi-secrets         `pi` and the servers, without a shell. It runs as user 65532 ("nonroot")
#   pi-secrets-setup   the same with a shell, as root, for Compose and deploy/kubernetes
set -eu

[ $# = 4 ] || { echo "usage: pack.sh DIRECTORY_OF_PROGRAMS IMAGE TAG ARCHIVE" >&2; exit 2; }
programs=$1 image=$2 tag=$3 archive=$4
time=${SOURCE_DATE_EPOCH:-$(date +%s)}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
blobs=$work/layout/blobs/sha256

# Copies the libraries of program $1, and the loader, to where the program looks for them below $2.
add_libraries() {
    ldd "$1" | sed -n 's/.* => \(\/[^ ]*\) .*/\1/p; s/^[[:space:]]*\(\/[^ ]*\) .*/\1/p' | while read -r library; do
        install -D "$library" "$2$library"
    done
}

# `pi` and the servers verify registries and OIDC issuers with these certificates.
add_ca_certificates() {
    for bundle in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/ca-bundle.pem; do
        [ -s "$bundle" ] || continue
        install -D -m 0644 "$bundle" "$1/etc/ssl/certs/ca-certificates.crt"
        return
    done
    echo "warning: the image has no CA certificates. Install the package ca-certificates, and pack it again" >&2
}

# Runs tar so that no user, time or order of this machine shows. $1 is the owner of the files.
pack() {
    owner=$1
    shift
    tar --format=gnu --sort=name --numeric-owner --owner="$owner" --group="$owner" --mtime="@$time" "$@"
}

# Moves file $1 to the blobs. Sets $hash, and $descriptor with the media type $2.
store() {
    hash=$(sha256sum <"$1" | cut -c-64)
    descriptor="\"mediaType\":\"application/vnd.oci.image.$2\",\"digest\":\"sha256:$hash\",\"size\":$(wc -c <"$1")"
    mv "$1" "$blobs/$hash"
}

# Makes layer.tar the image's next layer.
add_layer() {
    store "$work/layer.tar" layer.v1.tar
    layers="${layers:+$layers,}{$descriptor}"
    diff_ids="${diff_ids:+$diff_ids,}\"sha256:$hash\""
    layer_files="${layer_files:+$layer_files,}\"blobs/sha256/$hash\""
}

add_programs() {
    root=$work/root
    mkdir -p "$root/usr/bin" "$root/etc" "$root/tmp" "$root/var/lib/pi-region" "$root/var/lib/pi-kubelet"
    for program in pi pi-region pi-gateway pi-kubelet; do
        # Removes the debug symbols, which are most of the size.
        strip -o "$root/usr/bin/$program" "$programs/$program" 2>/dev/null ||
            cp "$programs/$program" "$root/usr/bin/$program"
        chmod 0755 "$root/usr/bin/$program"
        add_libraries "$root/usr/bin/$program" "$root"
    done
    add_ca_certificates "$root"
    echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
    printf 'root:x:0:0::/:\nnonroot:x:65532:65532::/tmp:\n' >"$root/etc/passwd"
    chmod 1777 "$root/tmp"
    chmod 0700 "$root"/var/lib/*

    pack 0 --create --file "$work/layer.tar" --directory "$root" --exclude ./var/lib .
    pack 65532 --append --file "$work/layer.tar" --directory "$root" ./var/lib
    add_layer
}

add_shell() {
    for tool in sh mkdir cat chmod chown cp mv rm sleep; do
        install -D "$(command -v "$tool")" "$work/shell/usr/bin/$tool"
        add_libraries "$work/shell/usr/bin/$tool" "$work/shell"
    done
    pack 0 --create --file "$work/layer.tar" --directory "$work/shell" .
    add_layer
}

# Writes the files that describe the layers. $1 is the image's user, and $2 its entry point.
describe() {
    architecture=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
    cat >"$work/config" <<END
{"created":"$(date --utc --date="@$time" +%FT%TZ)","os":"linux","architecture":"$architecture",
"config":{"User":"$1","Env":["PATH=/usr/bin"],"Entrypoint":["$2"]},
"rootfs":{"type":"layers","diff_ids":[$diff_ids]}}
END
    store "$work/config" config.v1+json
    cat >"$work/layout/manifest.json" <<END
[{"Config":"blobs/sha256/$hash","RepoTags":["$image:$tag"],"Layers":[$layer_files]}]
END

    cat >"$work/manifest" <<END
{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json",
"config":{$descriptor},"layers":[$layers]}
END
    store "$work/manifest" manifest.v1+json
    cat >"$work/layout/index.json" <<END
{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[{$descriptor,
"annotations":{"io.containerd.image.name":"docker.io/library/$image:$tag","org.opencontainers.image.ref.name":"$tag"}}]}
END
    echo '{"imageLayoutVersion":"1.0.0"}' >"$work/layout/oci-layout"
}

umask 022
mkdir -p "$blobs"
layers='' diff_ids='' layer_files=''
case $image in
pi-secrets)
    add_programs
    describe 65532:65532 /usr/bin/pi-region
    ;;
pi-secrets-setup)
    add_programs
    add_shell
    describe 0:0 /usr/bin/sh
    ;;
*)
    echo "error: unknown image \"$image\". The images are pi-secrets and pi-secrets-setup" >&2
    exit 2
    ;;
esac
pack 0 --create --directory "$work/layout" blobs index.json manifest.json oci-layout >"$archive"
