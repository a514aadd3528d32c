
# zsh would quote the `~` of a path that `pi` completes, so let zsh complete such paths itself.
function _pi_complete() {
    if [[ $PREFIX == '~'* ]]; then _files; else _clap_dynamic_completer_pi; fi
}
compdef _pi_complete pi
