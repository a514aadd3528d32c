#!/bin/bash
# The login of `ssh.rs`, and its systemctl. Each machine has its own /etc, /run and /var.
set -eu

if [ "${0##*/}" != systemctl ]; then
    read -r _ _ ADDRESS _ <<<"$SSH_CONNECTION"
    export ADDRESS PATH=$1/bin:$2:/usr/bin:/usr/sbin
    root=$1/../machine-${ADDRESS##*.}
    if [ -e "$root/hangs" ]; then exec sleep 600; fi
    if [ -e "$root/fails-at" ] && [[ "$SSH_ORIGINAL_COMMAND " == *"$(<"$root/fails-at") "* ]]; then exit 255; fi

    # A test makes hundreds of calls, so a call starts as few programs as possible.
    if [ ! -e "$root/etc/pam.d/runuser" ]; then
        mkdir -p "$root"/{etc/pam.d,run/systemd/system,var}
        printf '%s:x:0:0::/:/bin/sh\n' root pi-region pi-gateway >"$root/etc/passwd"
        printf '%s required pam_permit.so\n' auth session >"$root/etc/pam.d/runuser"
    fi
    echo "$SSH_CONNECTION" >>"$root/calls"
    if [ -e "$root/profile" ]; then source "$root/profile"; fi

    # The chosen call fails, and so does each later call of the same command.
    breaks=never
    if [ -e "$root/fails-call" ]; then
        read -r number when <"$root/fails-call"
        if [ "$(wc -l <"$root/calls")" = "$number" ]; then echo "$SSH_ORIGINAL_COMMAND" >>"$root/fails-call"; fi
        if grep -qxF "$SSH_ORIGINAL_COMMAND" "$root/fails-call"; then breaks=$when && touch "$root/fails-call.fired"; fi
    fi
    if [ "$breaks" = Before ]; then exit 255; fi

    unshare --mount sh -ec 'mount --all --no-mtab --fstab "$0"
        exec sh -c "$SSH_ORIGINAL_COMMAND"' "$1/fstab-${ADDRESS##*.}"
    if [ "$breaks" = After ]; then exit 255; fi
    exit
fi

[ "$1" != --quiet ] || shift
unit=${!#}
is_active() { [ -e "/run/$unit.pid" ] && kill -0 "$(<"/run/$unit.pid")" 2>/dev/null; }
stop() {
    if is_active; then kill "$(<"/run/$unit.pid")"; fi
    while is_active; do sleep 0.05; done
    rm -f "/run/$unit.pid"
}
start() {
    if is_active; then return; fi
    if [ -e /etc/crashes ]; then echo "Job for $unit.service failed" >&2 && exit 1; fi
    local command=(pi-gateway) port=7100
    if [ "$unit" = pi-region ]; then
        command=(pi-region serve) port=$(sed -n 's/^client_listen = .*:\([0-9]*\)"$/\1/p' /etc/pi-region.toml)
    fi
    setsid "${command[@]}" --config "/etc/$unit.toml" >>"/var/$unit.log" 2>&1 </dev/null &
    echo $! >"/run/$unit.pid"
    until (: <"/dev/tcp/$ADDRESS/$port") 2>/dev/null; do
        is_active || { tail -n 1 "/var/$unit.log" >&2 && exit 1; }
        sleep 0.05
    done
}

case $1 in
    enable) touch "/etc/$unit.enabled" && if [ "$2" = --now ]; then start; fi ;;
    disable) rm -f "/etc/$unit.enabled" && if [ "$2" = --now ]; then stop; fi ;;
    start | stop | is-active) "${1/-/_}" ;;
    restart) stop && start ;;
    reload) kill -HUP "$(<"/run/$unit.pid")" ;;
    kill) kill -s "${2#--signal=}" "$(<"/run/$unit.pid")" ;;
    is-enabled) [ -e "/etc/$unit.enabled" ] ;;
    show)
        if [ "$2" = --property=InvocationID ]; then exec cat "/run/$unit.pid"; fi
        if is_active; then echo ActiveState=active; fi
        if [ -e "/etc/$unit.enabled" ]; then echo UnitFileState=enabled; fi
        ;;
    *) exit 64 ;;
esac
