
# bash splits words at `=` and `:`, as in `--context=NAME` and `HOST:PORT`. Join the pieces again.
_pi_complete() {
    local rest=$COMP_LINE joined=() last=-1 index current i
    for i in "${!COMP_WORDS[@]}"; do
        [[ $i -gt 0 && $rest != [[:space:]]* ]] || last=$((last + 1))
        joined[last]=${joined[last]-}${COMP_WORDS[i]}
        rest=${rest#*"${COMP_WORDS[i]}"}
        if [[ $i -eq $COMP_CWORD ]]; then
            index=$last
            current=${joined[last]:0:${#joined[last]} + ${#rest} + COMP_POINT - ${#COMP_LINE}}
        fi
    done

    # bash replaces only $2, the end of the current word, and keeps what comes before it.
    local kept=${current%"$2"}
    kept=${kept%[\"\']}
    local COMP_WORDS=("${joined[@]}") COMP_CWORD=$index
    _clap_complete_pi "$1" "$kept$2"
    for i in "${!COMPREPLY[@]}"; do
        COMPREPLY[i]=${COMPREPLY[i]#"$kept"}
    done
}
complete -o nospace -o bashdefault -o nosort -F _pi_complete pi 2>/dev/null ||
    complete -o nospace -o bashdefault -F _pi_complete pi
