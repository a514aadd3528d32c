# shellcheck shell=bash disable=SC2154
# The machines of check.sh, and the way to them. A machine is the last number of its address.
#
# Its sshd listens on port 2222, and admits only the user `admin`, only from the jump host. That user
# has sudo. So a command arrives only if it takes the user, the port and the jump host from the
# configuration of ssh.
#
# The machines are hardened as in many companies:
#
#   ufw             opens only the guide's ports, and refuses the sixth ssh connection in 30 s.
#   sudo            reads standard input for its log, and does not search /usr/local/bin.
#   needrestart     restarts outdated services after apt, without a question.
#   libpam-tmpdir   gives root a TMPDIR that no other user can enter.

jump=20
mkdir "$work/ssh" "$work/bin"
ssh-keygen -q -t ed25519 -N '' -f "$work/ssh/key"
cat >"$work/ssh/config" <<END
Host 10.0.0.$jump
    User jump
    ProxyJump none
Host *
    User admin
    Port 2222
    ProxyJump 10.0.0.$jump
    IdentityFile $work/ssh/key
    IdentitiesOnly yes
    UserKnownHostsFile $work/ssh/known_hosts
    UpdateHostKeys no
    KexAlgorithms curve25519-sha256
END

# OpenSSH ignores $HOME, so these scripts name the configuration for the real programs. The one for
# ssh also records its calls, and kills its caller for `interrupt`.
printf '#!/bin/sh\nexec %s -F %s "$@"\n' "$(command -v scp)" "$work/ssh/config" >"$work/bin/scp"
cat >"$work/bin/ssh" <<END
#!/bin/bash
cd $work/ssh
echo \$\$ >>pids
echo "\$*" >>arguments
if read -r count words 2>/dev/null <interrupt && [[ \$* = *"\$words"* ]]; then
    echo >>matches
    [ "\$(wc -l <matches)" -lt "\$count" ] || { rm interrupt 2>/dev/null && kill -KILL \$PPID; exit 255; }
fi
exec $(command -v ssh) -F $work/ssh/config "\$@"
END
chmod +x "$work"/bin/*
export PATH=$work/bin:$PATH

# interrupt COUNT WORDS COMMAND…: kills `pi` instead of its COUNTth call of ssh with these words.
# Its concurrent calls on other machines run to their end.
interrupt() {
    local pid
    echo "$1 $2" >"$work/ssh/interrupt"
    truncate -s 0 "$work"/ssh/{matches,pids}
    fails "${@:3}"
    [ ! -e "$work/ssh/interrupt" ] || fail "the command has not reached call $1 of: $2"
    while read -r pid; do
        while [ -e "/proc/$pid/exe" ]; do sleep 0.2; done
    done <"$work/ssh/pids"
}

# The machines cannot download Prometheus, so the image has it.
"$here/../../deploy/debian/image.sh" "$name" systemd,ca-certificates,prometheus,openssh-server,sudo,ufw,needrestart,libpam-tmpdir
docker network create --internal --subnet 10.0.0.0/24 --gateway 10.0.0.254 "$name" >/dev/null

# The image `empty` is a machine without the packages.
docker run --interactive --name "$name-empty" --network none --cap-add NET_ADMIN "$name" \
    bash -eu >"$work/ssh/host_key" <<END
for user in admin jump; do useradd --create-home --shell /bin/bash \$user; done
for home in /home/* /root; do
    mkdir -p \$home/.ssh
    echo '$(<"$work/ssh/key.pub")' >\$home/.ssh/authorized_keys
done
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
printf 'Port 2222\nPermitRootLogin no\nAllowUsers admin@10.0.0.$jump jump\n' >/etc/ssh/sshd_config.d/check.conf

echo 'Defaults log_input, secure_path="/sbin:/bin:/usr/sbin:/usr/bin"' >/etc/sudoers.d/hardened
echo '\$nrconf{restart} = "a";' >/etc/needrestart/conf.d/automatic.conf
# A container owns neither the kernel's settings nor its log.
sed -i '/^IPT_SYSCTL=/d; s/^IPV6=.*/IPV6=no/' /etc/default/ufw
for rule in 'logging off' 'limit 2222/tcp' 'allow 7100:7105/tcp' '--force enable'; do ufw \$rule >/dev/null; done

systemctl --quiet disable prometheus
# Units for hardware and the kernel, which containers do not own.
systemctl --quiet mask getty.target console-getty.service timers.target
for unit in binfmt logind modules-load networkd pstore remount-fs sysctl; do systemctl --quiet mask systemd-\$unit; done
cat /etc/ssh/ssh_host_ed25519_key.pub
END
docker commit "$name-empty" "$name:empty" >/dev/null

# Creates the image `packages`, which saves installing them on each machine.
make_image() { # DIRECTORY_OF_PACKAGES
    docker run --name "$name-packages" --network none --volume "$1:/mnt:ro" "$name:empty" \
        sh -c 'dpkg --install /mnt/pi_*.deb /mnt/pi-secrets_*.deb' >/dev/null
    docker commit "$name-packages" "$name:packages" >/dev/null
}

trust_host() { echo "[$1]:2222 $(<"$work/ssh/host_key")" >>"$work/ssh/known_hosts"; }
for host in "10.0.0.$jump" m1.example.com monitor.example.com; do trust_host "$host"; done

names=(--add-host m1.example.com:10.0.0.11 --add-host monitor.example.com:10.0.0.12)
docker run --detach --name "$name-$jump" --network "$name" --ip "10.0.0.$jump" "${names[@]}" "$name:empty" \
    sh -c 'mkdir -p /run/sshd && exec /usr/sbin/sshd -D' >/dev/null

start_machines() { # IMAGE MACHINE…
    local machine
    for machine in "${@:2}"; do
        docker run --detach --name "$name-$machine" --network "$name" --ip "10.0.0.$machine" "${names[@]}" \
            --cap-add SYS_ADMIN --cap-add NET_ADMIN --cap-add SYS_PTRACE \
            --security-opt seccomp=unconfined --security-opt apparmor=unconfined \
            --cgroupns private --env container=docker --stop-signal SIGRTMIN+3 \
            --tmpfs /run:exec --tmpfs /tmp:exec --volume /var/lib/pi-region "$name:$1" /usr/bin/sh -c '
                systemd-machine-id-setup
                # Docker mounts the cgroups of version 2 read-only.
                [ ! -e /sys/fs/cgroup/cgroup.controllers ] || mount -o remount,rw /sys/fs/cgroup
                exec /lib/systemd/systemd --unit=multi-user.target' >/dev/null
        trust_host "10.0.0.$machine"
    done
    # Polling with ssh would exceed the firewall's limit.
    for machine in "${@:2}"; do
        on 'timeout 120 sh -c "until systemctl --quiet is-active multi-user.target 2>/dev/null; do sleep 1; done"
            systemctl start ssh ufw; iptables --list-rules | grep -q "hitcount 6"' "$machine" ||
            fail "machine $machine does not start with sshd and its firewall"
    done
}

# The firewalls forget all earlier connections, as they do after 30 s.
forget_connections() {
    local container
    for container in $(docker ps --format '{{.Names}}' --filter "name=$name-"); do
        [ "$container" = "$name-$jump" ] || docker exec "$container" sh -c 'echo / >/proc/net/xt_recent/DEFAULT'
    done
}

# A reader takes longer between two sections than this script. So a section that runs ssh itself
# has the firewall's whole limit, and must stay within it. Other commands of `pi` get no such pause.
readers_pause() { if grep -qw ssh "$work/commands"; then forget_connections; fi; }

kill_machines() { for machine; do docker kill "$name-$machine" >/dev/null; done; }

# on COMMAND MACHINE…: runs a command as root, without ssh. `with_input` passes standard input on.
on() {
    local machine
    for machine in "${@:2}"; do with_input "$1" "$machine" </dev/null || return; done
}
with_input() { docker exec --interactive "$name-$2" bash -c "set -e; cd /tmp; $1"; }

# What a refused command must leave as it is.
server_pids() { on 'systemctl show --property MainPID pi-region pi-gateway' "$@"; }
installed_files() { on 'find /etc/pi-* -type f | sort | xargs sha256sum' "$@"; }
state_of() { server_pids "$@" && installed_files "$@" && find keys formed -type f | sort | xargs sha256sum; }

# changed_pids EARLIER_SERVER_PIDS MACHINE…: counts the servers that have stopped or restarted.
changed_pids() { paste <(echo "$1") <(server_pids "${@:2}") | awk '$1 != $2 { count++ } END { print count + 0 }'; }

# Forms another cluster with the same names on one machine. Its node has the id ID.
form_other_cluster() { # ID MACHINE
    mkdir "$HOME/other"
    (
        cd "$HOME/other"
        export PI_CONFIG=$PWD/config
        printf 'name = "pi"\ngateways = ["10.0.0.%s"]\n[regions.us-central1]\n' "$2" >cluster.toml
        set_nodes "$1=$2"
        succeeds deploy --new
        succeeds pi cluster form -f cluster.toml
    )
}
