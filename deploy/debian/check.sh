#!/bin/bash
# Installs, uses, upgrades and removes the packages in a minimal Debian without Rust, systemd or a
# network, and uses the tarball in another. ../systemd/check.sh covers what needs systemd.
#
# Usage: check.sh DIRECTORY_OF_PACKAGES     (as root; needs Docker and mmdebstrap)
set -Eeu
trap 'echo "FAILED in line $LINENO: $BASH_COMMAND" >&2' ERR

shows() { # TEXT COMMAND…
    local output
    output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] && return
    printf 'expected "%s" from: %s\n%s\n' "$1" "${*:2}" "$output" >&2
    return 1
}

servers() { cat /proc/[0-9]*/comm 2>/dev/null | grep -c '^pi-' || true; }

# Starts a cluster, and pastes the commands that pi-dev prints.
first_secret() { # DIRECTORY
    pi-dev up --dir "$1" --region eu --detach >/tmp/printed
    eval "$(grep '^  ' /tmp/printed)"
    has_secret
    shows 'All versions are compatible' pi version --request-timeout 30s
}

has_secret() { shows not-a-real-password pi secret get my-secret --reveal --request-timeout 30s; }

check_packages() {
    local cluster=/var/lib/pi-region/cluster
    sha256sum --check SHA256SUMS
    [ -z "$(command -v cargo rustc || true)" ]

    apt-get install --yes --no-install-recommends ./pi_*.deb
    [ /usr/share/doc/pi-secrets/deploy/helm/pi-sync/Chart.yaml -ef /usr/share/pi-secrets/helm/pi-sync/Chart.yaml ]
    pi version
    docker-credential-pi version
    pi-credential-provider --version
    shows 'complete ' bash -c '. /usr/share/bash-completion/completions/pi && complete -p pi'
    # apt knows Debian's unrelated package of this name, and prefers ours.
    shows ' Packages' apt-cache policy pi
    shows "Candidate: $(dpkg-deb --field pi_*.deb Version)" apt-cache policy pi

    apt-get install --yes --no-install-recommends ./pi-secrets_*.deb
    [ -z "$(dpkg --verify pi pi-secrets)" ]
    [ "$(servers)" = 0 ]
    [ "$(find /etc -name 'pi-*')" = /etc/needrestart/conf.d/pi-secrets.conf ]
    shows 'pi-region 700' stat --format '%U %a' /var/lib/pi-region
    id pi-gateway pi-kubelet

    cp /usr/share/doc/pi-secrets/deploy/config/pi-region.toml /etc/
    mkdir /etc/pi-region
    pi-region seal key-file /etc/pi-region/seal.keys
    sha256sum /etc/pi-region.toml /etc/pi-region/seal.keys >/tmp/configuration
    first_secret $cluster
    shows 'cannot find the program docker-registry' pi-dev demo --dir $cluster

    # The next version: the same files with a higher number.
    for package in pi pi-secrets; do
        dpkg-deb --raw-extract "${package}"_*.deb "/tmp/$package"
        sed -i 's/^Version: .*/&+1/; s/pi (= [^)]*/&+1/' "/tmp/$package/DEBIAN/control"
        dpkg-deb -Znone --build "/tmp/$package"
    done
    shows '2 upgraded' apt-get install --yes --no-install-recommends /tmp/pi.deb /tmp/pi-secrets.deb
    [ "$(servers)" = 5 ]
    sha256sum --check /tmp/configuration
    has_secret
    pi-dev down --dir $cluster

    shows 'Not deleted: /var/lib/pi-region' apt-get purge --yes pi pi-secrets
    [ -z "$(find /usr -name pi -o -name 'pi-*')" ]
    [ ! -e /etc/needrestart ]
    sha256sum --check /tmp/configuration
    dpkg --install /tmp/pi.deb /tmp/pi-secrets.deb
    pi-dev up --dir $cluster --detach
    has_secret
}

check_tarball() {
    tar -xzf pi-secrets-*.tar.gz -C /usr/local --strip-components=1 --no-overwrite-dir --keep-directory-symlink
    for server in pi-region pi-gateway pi-kubelet; do
        "$(sed -n 's/^ExecStart=\([^ ]*\).*/\1/p' /usr/local/lib/systemd/system/$server.service)" --version
    done
    [ -f /usr/local/share/doc/pi-secrets/operating/production.md ]
    first_secret "/tmp/my cluster"
}

if [ "${1:-}" = --in-container ] && [ -e /.dockerenv ] && [ "$0" = /check.sh ]; then
    "check_$2"
    echo "ok $2"
    exit
fi

here=$(cd "$(dirname "$0")" && pwd)
packages=$(cd "${1:?usage: check.sh DIRECTORY_OF_PACKAGES}" && pwd)
if ! { [ "$(id -u)" = 0 ] && grep -x ID=debian /etc/os-release && command -v mmdebstrap && docker info; } >/dev/null 2>&1; then
    echo "SKIPPED the installation of the packages: it needs Debian, root, mmdebstrap and a Docker engine"
    exit
fi
name=pi-packages-$$
trap '{ docker rm --force "$name" || true; docker rmi "$name" || true; } >/dev/null 2>&1' EXIT
trap 'exit 130' INT TERM
"$here/image.sh" "$name"
for part in packages tarball; do
    docker run --rm --name "$name" --network none --env DEBIAN_FRONTEND=noninteractive \
        --volume "$packages:/packages:ro" --volume "$here/check.sh:/check.sh:ro" --workdir /packages \
        "$name" bash -c "timeout 600 bash /check.sh --in-container $part; exit"
done
