#!/bin/sh
# Packs compiled programs into an image, without a base image or a container engine. The archive has
# the OCI layout, and the file manifest.json that `docker load` reads.
#
# The libraries and CA certificates are copied from this machine. Programs of another architecture
# get the libraries of its cross-compiler, and are checked with qemu-user-static. Equal files and an
# equal SOURCE_DATE_EPOCH give an equal archive.
#
# The notices of the programs' components come from ../share/doc/pi-secrets/copyright beside their
# directory, as in the Debian packages and the tarball.
#
# Usage: pack.sh DIRECTORY_OF_PROGRAMS… IMAGE TAG ARCHIVE     (one directory for each architecture)
#   pi-secrets         `pi` and the servers, without a shell. It runs as user 65532 ("nonroot")
#   pi-secrets-setup   the same with a shell, as root, for Compose
set -eu

[ $# -ge 4 ] || { echo "usage: pack.sh DIRECTORY_OF_PROGRAMS… IMAGE TAG ARCHIVE" >&2; exit 2; }
for argument; do image=${tag:-} tag=${archive:-} archive=$argument; done
PROGRAMS='pi pi-region pi-gateway pi-kubelet'
PATH=$PATH:/usr/sbin
here=$(dirname "$0")
time=${SOURCE_DATE_EPOCH:-$(date +%s)}
created=$(date --utc --date="@$time" +%FT%TZ)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
blobs=$work/layout/blobs/sha256
root=$work/root

fail() {
    echo "error: $*" >&2
    exit 1
}

# Prints the architecture in the header of program $1, as `uname -m` would.
cpu_of() {
    case $(od -An -j18 -N2 -tx1 "$1") in
    ' 3e 00') echo x86_64 ;;
    ' b7 00') echo aarch64 ;;
    *) fail "$1 is not a program for Linux on amd64 or arm64" ;;
    esac
}

# Sets $cpu, and the tools for it, from program $1.
choose_tools() {
    cpu=$(cpu_of "$1")
    sysroot='' strip=strip emulator=''
    [ "$cpu" != "$(uname -m)" ] || return 0

    sysroot=/usr/$cpu-linux-gnu strip=$cpu-linux-gnu-strip
    emulator=$(command -v "qemu-$cpu-static") && [ -d "$sysroot" ] ||
        fail "the tools for $cpu are missing. Install them with:" \
            "sudo apt-get install g++-$(echo "$cpu" | tr _ -)-linux-gnu qemu-user-static"
}

# Runs `install -D` for file $1 of this machine, and notes it for add_system_licences.
take() {
    install -D "$@"
    taken="$taken $1"
}

# Writes the licences of the files that this layer has taken to the file $2 below $1.
add_system_licences() {
    mkdir -p "$1/usr/share/doc/pi-secrets"
    echo "$taken" | tr ' ' '\n' | sort -u | xargs sh "$here/system-licences.sh" >"$1/usr/share/doc/pi-secrets/$2"
    taken=''
}

add_copyright() {
    copyright=$programs/../share/doc/pi-secrets/copyright
    if [ ! -f "$copyright" ]; then
        echo "warning: the image lacks the notices of the programs' components. To pass it on, pack the" \
            "programs of the Debian packages or the tarball" >&2
        copyright=$here/../../LICENSE
    fi
    install -D -m 0644 "$copyright" "$root/usr/share/doc/pi-secrets/copyright"
}

# Copies the loader and the libraries of program $1 below $2.
add_libraries() {
    [ "$(cpu_of "$1")" = "$cpu" ] || fail "$1 is a program for $(cpu_of "$1"), but the image is for $cpu"
    if [ -n "$emulator" ]; then
        listed=$("$emulator" -L "$sysroot" -E LD_TRACE_LOADED_OBJECTS=1 -E LD_LIBRARY_PATH=/lib "$1") || true
    else
        listed=$(ldd "$1") || true
    fi

    # The program names its loader by the first path of that line.
    loader=$(echo "$listed" | awk '$1 ~ /^\/.*\/ld-[^\/]*$/ { print $1 }')
    [ -n "$loader" ] || return 0
    take "$sysroot$loader" "$2$loader"

    # A library in glibc-hwcaps needs this machine's CPU.
    libraries=$(echo "$listed" | awk '$1 !~ /^\// && $3 ~ /^\// { print $3 }' | sed 's,glibc-hwcaps/[^/]*/,,')
    # The image has no ld.so.cache, so all libraries go to where libc is.
    directory=$(dirname "$(echo "$libraries" | grep '/libc\.')")
    # Before 2.34, glibc loads the last three when it resolves a name.
    for library in $libraries "$directory/libnss_files.so.2" "$directory/libnss_dns.so.2" "$directory/libresolv.so.2"; do
        [ ! -f "$sysroot$library" ] || take "$sysroot$library" -t "$2$directory"
    done
}

# `pi` and the servers verify registries and OIDC issuers with these certificates.
add_ca_certificates() {
    for bundle in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/ca-bundle.pem; do
        [ -s "$bundle" ] || continue
        take "$bundle" -m 0644 "$1/etc/ssl/certs/ca-certificates.crt"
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

# Makes layer.tar the image's next layer. $1 describes it, because some registries require a history.
add_layer() {
    store "$work/layer.tar" layer.v1.tar
    layers="${layers:+$layers,}{$descriptor}"
    diff_ids="${diff_ids:+$diff_ids,}\"sha256:$hash\""
    history="${history:+$history,}{\"created\":\"$created\",\"created_by\":\"pack.sh: $1\"}"
    layer_files="${layer_files:+$layer_files,}\"blobs/sha256/$hash\""
}

add_programs() {
    mkdir -p "$root/usr/bin" "$root/etc" "$root/tmp" "$root/var/lib/pi-region" "$root/var/lib/pi-kubelet"
    for program in $PROGRAMS; do
        # Removes the debug symbols, which are most of the size.
        $strip -o "$root/usr/bin/$program" "$programs/$program" 2>/dev/null ||
            cp "$programs/$program" "$root/usr/bin/$program"
        chmod 0755 "$root/usr/bin/$program"
        add_libraries "$programs/$program" "$root"
    done
    add_ca_certificates "$root"
    add_copyright
    add_system_licences "$root" copyright-libraries
    echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
    printf 'root:x:0:0::/:\nnonroot:x:65532:65532::/tmp:\n' >"$root/etc/passwd"
    chmod 1777 "$root/tmp"
    chmod 0700 "$root"/var/lib/*

    pack 0 --create --file "$work/layer.tar" --directory "$root" --exclude ./var/lib .
    pack 65532 --append --file "$work/layer.tar" --directory "$root" ./var/lib
    add_layer programs
}

add_shell() {
    for tool in sh mkdir cat chmod chown cp mv rm sleep; do
        take "$(command -v "$tool")" "$work/shell/usr/bin/$tool"
        add_libraries "$(command -v "$tool")" "$work/shell"
    done
    add_system_licences "$work/shell" copyright-shell
    pack 0 --create --file "$work/layer.tar" --directory "$work/shell" .
    add_layer shell
}

# Runs a program of the image, with nothing of this machine but its kernel.
inside() {
    # shellcheck disable=SC2086 # A command with its options, or nothing.
    env -i PATH="$PATH" $as_root chroot "$root" ${emulator:+/emulator} "$@" </dev/null
}

# Fails unless the packed programs start and resolve a name.
check() {
    as_root=''
    [ "$(id -u)" = 0 ] || as_root='unshare --map-root-user'
    if ! $as_root chroot / true 2>/dev/null; then
        echo "warning: the image was not started, because this user cannot use chroot. To check it, pack it as root" >&2
        return
    fi
    [ -z "$emulator" ] || cp "$emulator" "$root/emulator"

    for program in $PROGRAMS; do
        printed=$(inside "/usr/bin/$program" --version) || [ -n "$printed" ] ||
            fail "$program does not start in the image. Pack it on the machine that built it"
    done

    # The kernel reports this address as unreachable without sending anything. A failed lookup has
    # many texts, so any other cause counts, except a timeout on a busy machine. Only the name
    # localhost needs no CA.
    echo '255.255.255.255 localhost' >"$root/etc/hosts"
    if inside /usr/bin/pi version --server localhost:1 --insecure-plaintext --request-timeout 2s 2>&1 |
        grep 'cannot connect' | grep -v -e 'unreachable' -e 'no response' >&2; then
        fail "pi cannot resolve a name in the image. Pack it with glibc 2.34 or later, as on Debian 12"
    fi
}

# Stores the configuration and the manifest of one architecture.
describe() {
    platform="\"os\":\"linux\",\"architecture\":\"$(echo "$cpu" | sed 's/x86_64/amd64/; s/aarch64/arm64/')\""
    cat >"$work/config" <<END
{"created":"$created",$platform,
"config":{"User":"$user","Env":["PATH=/usr/bin"],"Entrypoint":["$entry_point"]},
"rootfs":{"type":"layers","diff_ids":[$diff_ids]},"history":[$history]}
END
    store "$work/config" config.v1+json
    # This file has room for one architecture, the first.
    [ -n "$manifests" ] || cat >"$work/layout/manifest.json" <<END
[{"Config":"blobs/sha256/$hash","RepoTags":["$image:$tag"],"Layers":[$layer_files]}]
END

    cat >"$work/manifest" <<END
{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json",
"config":{$descriptor},"layers":[$layers]}
END
    store "$work/manifest" manifest.v1+json
    manifests="${manifests:+$manifests,}{$descriptor,\"platform\":{$platform}}"
}

# Prints an index with the entries $1.
index() {
    echo "{\"schemaVersion\":2,\"mediaType\":\"application/vnd.oci.image.index.v1+json\",\"manifests\":[$1]}"
}

case $image in
pi-secrets) user=65532:65532 entry_point=/usr/bin/pi-region ;;
pi-secrets-setup) user=0:0 entry_point=/usr/bin/sh ;;
*)
    echo "error: unknown image \"$image\". The images are pi-secrets and pi-secrets-setup" >&2
    exit 2
    ;;
esac

umask 022
mkdir -p "$blobs"
taken='' manifests='' architectures=$(($# - 3))
while [ $# -gt 3 ]; do
    programs=$1 layers='' diff_ids='' layer_files='' history=''
    shift
    choose_tools "$programs/pi"
    add_programs
    [ "$image" = pi-secrets ] || add_shell
    check
    describe
    rm -rf "$root"
done

# The tag names the only manifest, or an index of all.
if [ $architectures -gt 1 ]; then
    index "$manifests" >"$work/index"
    store "$work/index" index.v1+json
fi
names="\"io.containerd.image.name\":\"docker.io/library/$image:$tag\",\"org.opencontainers.image.ref.name\":\"$tag\""
index "{$descriptor,\"annotations\":{$names}}" >"$work/layout/index.json"
echo '{"imageLayoutVersion":"1.0.0"}' >"$work/layout/oci-layout"
pack 0 --create --directory "$work/layout" blobs index.json manifest.json oci-layout >"$archive"
