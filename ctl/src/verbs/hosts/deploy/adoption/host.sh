#!/bin/bash
# The part of `host.sh` that finds the servers which run on a host, and replaces them.
# shellcheck disable=SC2154

# show_file PID PATH DEPTH: prints a server's file, and those that it names. It reads only what that server's user may read.
show_file() {
    local text pattern file
    text=$(cd "/proc/$1/cwd" && setpriv --reuid "$(stat -c %u "/proc/$1")" --regid "$(stat -c %g "/proc/$1")" \
        --clear-groups head -c 4M -- "$2" | tr -d '\0')
    fact text "$text"
    (($3 < 8)) || return 0
    while IFS= read -r pattern; do
        while IFS= read -r file; do show_file "$1" "$file" $(($3 + 1)); done < <(cd "/proc/$1/cwd" && compgen -G "$pattern")
    done < <(tr \' '"' <<<"$text" | sed -nE 's/^\s*(include|aclfile)\s+"?([^"]*[^"[:space:]]).*/\2/Ip')
}

# Describes each server and Sentinel that runs, and keepalived. The kernel keeps 15 characters of a program's name.
servers() {
    local pid unit word
    printf '\0'
    while read -r pid; do
        unit=$(sed -nE 's|.*/([^/]+)\.service$|\1|p' "/proc/$pid/cgroup" 2>/dev/null | tail -n 1) || continue
        if [[ -z $unit || $(systemctl show --value -p MainPID "$unit") != "$pid" ]]; then continue; fi
        for word in $(systemctl show --value -p ExecStart "$unit" | sed -E 's/.*argv\[\]=[^ ]+ //; s/ ; .*//'); do
            [[ $word = /* && -f $word && ! -x $word ]] || continue
            fact server "$unit" "$word"
            show_file "$pid" "$word" 0
            fact dependents "$(systemctl show --value -p RequiredBy,BoundBy,ConsistsOf,WantedBy "$unit" | grep -oE '\S+\.service' || true)"
            break
        done
    done < <(grep -lsxE '(redis|valkey)-(server|sentinel)|redoubt-(node|sentine)' /proc/[0-9]*/comm | cut -d/ -f3)
    if systemctl -q is-active keepalived; then
        fact keepalived "$(find -L /etc/keepalived -type f -name '*.conf' -size -1024k -exec cat {} + | tr -d '\0')"
    fi
    fact end yes
}

# keep_for_way_back SOURCE NAME
keep_for_way_back() {
    [[ ! -L $etc/.adoption && (! -e $etc/.adoption || -O $etc/.adoption) ]] || fail "$etc/.adoption has to be a folder of root."
    install -d -m 700 "$etc/.adoption"
    [[ $2 != */* ]] || install -d -m 750 -g redoubt "$etc/.adoption/${2%%/*}" "$etc/.adoption/${2%/*}"
    install -m "$3" -o "$4" -g redoubt "$1" "$etc/.adoption/$2"
}

# keep_former NAME: keeps the first copy of a file that the operator has written into $etc.
keep_former() {
    [[ ! -s $etc/$1 || -e $etc/.adoption/.before/$1 ]] || { read_file "$1" >"$work/former"; install -D -m 600 "$work/former" "$etc/.adoption/.before/$1"; }
}

# replace_server FIRST UNIT OLD-UNIT OLD-FILE [OLD-NODES-FILE NODES-FILE]: starts a member in the place of an old server, which comes
# back if that fails. A Sentinel takes over the old one's name and votes, and a cluster node its place in the cluster.
replace_server() {
    local first=$1 unit=$2 old=$3 state='known-(replica|slave|sentinel)|(config|leader|current)-epoch|myid|insync-(id|record)'
    look_up "$unit"
    cp "$first" "$work/first.conf"
    [[ $unit = redoubt-sentinel ]] || "$program" --check-config "$work/first.conf" >"$work/said" 2>&1 || fail "$(<"$work/said")"
    keep_former "$name.conf"
    control stop "$old"
    if [[ $unit = redoubt-sentinel ]]; then
        { grep -iE '^\s*sentinel\s+monitor\s' "$4"; cat "$first"; grep -iE "^\s*(sentinel\s+($state)|#= insync)\s" "$4" || true; } >"$work/first.conf"
    elif [[ ${5-} && ! -s $6 ]]; then
        dd if="$5" iflag=nofollow status=none >"$work/nodes" || come_back "$old" "Cannot read $5."
        ! grep -q 'myself,master.* connected [0-9[]' "$work/nodes" || come_back "$old" "$old has become a master meanwhile."
        as_member tee "$6" <"$work/nodes" >/dev/null
    fi
    place "$work/first.conf" "$name.conf" 600 redoubt
    if ! control start "$unit"; then
        systemctl -q stop "$unit"
        [[ $old != "$unit" ]] || place "$etc/.adoption/.before/$name.conf" "$name.conf" 600 redoubt
        come_back "$old" "$unit does not start."
    fi
    [[ $old = "$unit" ]] || control disable "$old"
    control enable "$unit"
}

come_back() { control start "$1"; fail "$2 $1 runs again."; }

# replace_keepalived yes|no: starts the agent, and with `yes` stops keepalived before that.
replace_keepalived() {
    [[ $1 = no ]] || control stop keepalived
    if ! control reload-or-restart redoubt-vip-agent; then
        [[ $1 = no ]] || { stop_agent; come_back keepalived "The agent does not start."; }
        return 1
    fi
    control enable redoubt-vip-agent
    [[ $1 = no ]] || control disable keepalived
}
