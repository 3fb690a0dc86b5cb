#!/bin/bash
# What `redoubtctl deploy` does on a host, as root. It sends this text, a call of `run`, and the contents of files to the
# input of a shell. An action begins only when all of that has arrived, and then goes on to its end even without the
# connection. So a `deploy` that is killed leaves no member stopped, and no file copied but not loaded.
export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
etc=/etc/redoubt lib=/var/lib/redoubt
umask 077

# run 'SIZE...' ACTION ARGUMENT...: receives the files as $work/0, $work/1 and so on, and takes the action.
run() {
    local size count=0 status
    trap '' HUP
    work=$(mktemp -d -p "$([[ $2 = install_packages ]] && echo /var/tmp || echo /run)") || return
    trap 'rm -rf "$work"' EXIT
    for size in $1; do
        head -c "$size" >"$work/$count" && [[ $(stat -c %s "$work/$count") = "$size" ]] || return
        count=$((count + 1))
    done
    (set -e; cd /; take_turn; "${@:2}") 9>/run/redoubt-deploy.lock </dev/null >"$work/out" 2>"$work/err"
    status=$?
    cat "$work/out"
    cat "$work/err" >&2
    return $status
}

take_turn() {
    flock -w 120 9 || { echo "An earlier action still holds /run/redoubt-deploy.lock. See 'systemctl list-jobs'." >&2; exit 1; }
}

fact() { printf '%s\0%s\0%s\0' "$1" "$2" "${3-}"; }

# facts ADDRESS/PORT...: describes the host, and names those of the ports that are silent.
facts() {
    local file unit pid peer folders
    # The user's login scripts may have printed something before.
    printf '\0'
    [[ -d /run/systemd/system ]] || { echo "It does not run systemd." >&2; exit 1; }
    for peer; do
        { timeout 5 bash -c ": </dev/tcp/$peer" 2>&1 || echo failed; } | tr -d '\n' | grep -qv refused && fact silent "$peer" &
    done
    wait
    fact architecture "$(dpkg --print-architecture)"
    fact packages "$(dpkg-query -W -f '${db:Status-Status} ${Version},' redoubt redoubtctl)"
    fact version "$(redoubt-node --version | cut -d' ' -f2)"
    [[ ! -e /usr/local/bin/redoubt-node ]] || fact from-sources yes
    fact memory "$(awk '$1 == "MemTotal:" { print $2 }' /proc/meminfo)"
    fact disk "$(df -k --output=avail "$([[ -d $lib ]] && echo $lib || echo /var/lib)" | tail -n 1)"
    fact addresses "$(hostname -I)"
    fact interfaces "$(awk -F: 'NF == 2 { print $1 }' /proc/net/dev)"
    fact listening "$(cat /proc/net/tcp /proc/net/tcp6 | awk '$4 == "0A" { sub(/.*:/, "", $2); print $2 }')"
    mapfile -t folders < <(find $etc/ -type f -exec sed -nE 's|^\s*dir\s+"?(/[^"]*[^"[:space:]]).*|\1|Ip' {} +)
    fact data "$(find -L $lib "${folders[@]}" -type f -size +0 -print -quit)"
    [[ ! -e $lib/removed ]] || fact removed yes
    for unit in $(systemctl list-units --plain --no-legend 'redoubt-*.service' | cut -d' ' -f1); do
        pid=$(systemctl show -P MainPID "$unit")
        [[ $pid = 0 ]] || fact runs "${unit%.service}" "$(readlink "/proc/$pid/exe")"
        ! systemctl -q is-enabled "$unit" || fact enabled "${unit%.service}"
    done
    # The programs' user may write into this folder, so root follows no link in it.
    find $etc/ -type l -printf 'link\0%P\0\0' || true
    find $etc/ -type f -size -4096k -printf '%P\0' | while IFS= read -r -d '' file; do
        printf 'file\0%s\0' "$file"
        dd if="$etc/$file" iflag=nofollow,nonblock status=none | tr -d '\0'
        printf '\0'
    done
    fact clock "$(date +%s)"
}

install_packages() {
    umask 022
    DEBIAN_FRONTEND=noninteractive dpkg --force-confold --install "$work/0" "$work/1"
}

# Sets `program` and `name` for the unit of a node or a Sentinel. Its file is $etc/$name.conf, and its folder $lib/$name.
look_up() {
    program=${1%@*} name=${1#redoubt-}
    name=${name/@/-}
}

as_member() { setpriv --reuid redoubt --regid redoubt --clear-groups "$@"; }

# systemctl with the unit's last words if it fails.
control() {
    systemctl -q "$@" || { journalctl -q -o cat -n 8 -u "${!#}" >&2; return 1; }
}

# put 'UNIT...' NAME...: replaces these files with the received ones, and reloads those of the units that run. If a unit
# would not start on the new files, all old ones come back.
put() {
    local units=$1 at file unit part
    names=("${@:2}") new=$(mktemp -d $etc/.new.XXXXXX)
    trap 'rm -rf "$new"' EXIT
    for at in "${!names[@]}"; do
        file=${names[at]} part=$etc/${names[at]%%/*}
        if [[ $file = */* ]]; then
            [[ ! -L $part && (! -e $part || -O $part) ]] || { echo "$part has to be a folder of root." >&2; exit 1; }
            install -d -m 750 -g redoubt "$etc/${file%/*}"
        fi
        # The agent is in the group redoubt, and must not read the members' passwords.
        case $file in
            tls/* | vip-* | redoubtctl.conf) install -m 640 -g redoubt "$work/$at" "$new/$at" ;;
            *) install -m 600 -o redoubt -g redoubt "$work/$at" "$new/$at" ;;
        esac
        sync "$new/$at"
        [[ ! -e $etc/$file ]] || ln -P "$etc/$file" "$new/$at.old"
    done
    trap 'take_back; rm -rf "$new"' EXIT
    for at in "${!names[@]}"; do mv -fT "$new/$at" "$etc/${names[at]}"; done
    for unit in $units; do check "$unit" >&2; done
    trap 'rm -rf "$new"' EXIT
    sync $etc
    for unit in $units; do
        ! systemctl -q is-active "$unit" || control reload "$unit"
    done
}

take_back() {
    local at
    for at in "${!names[@]}"; do
        if [[ -e $new/$at ]]; then continue; fi
        if [[ -e $new/$at.old ]]; then mv -fT "$new/$at.old" "$etc/${names[at]}"; else rm -f "$etc/${names[at]}"; fi
    done
    echo "The host keeps its old files." >&2
}

check() {
    look_up "$1"
    local -x CREDENTIALS_DIRECTORY=/run/credentials/$1.service
    if ! systemctl -q is-active "$1" && systemctl cat "$1" | grep -qE '^\s*(Load|Set|Import)Credential'; then
        # Credentials exist only while their unit runs, so its start has to be the check.
        return
    elif [[ $name = vip-agent ]]; then
        # Only 2 means a wrong file. The Sentinels may not run yet.
        setpriv --reuid redoubt-vip --regid redoubt-vip --init-groups redoubt-vip-hook check >"$work/said" 2>&1 ||
            [[ $? != 2 ]] || { cat "$work/said"; echo "The agent may read only the files vip-* and tls/*."; return 1; }
    else
        "$program" --check-config "$etc/$name.conf"
    fi
}

start() {
    local unit
    for unit; do control enable --now "$unit"; done
}

restart() {
    local unit
    for unit; do control restart "$unit"; done
}

# while_stopped UNIT COMMAND...: starts the unit again also if the command fails.
while_stopped() {
    local status=0
    control stop "$1"
    "${@:2}" || status=$?
    control start "$1"
    return $status
}

# take_over UNIT: the first start with the directive imports the role and the votes of the file.
take_over() {
    look_up "$1"
    while_stopped "$1" as_member sed -i "\$a config-read-only yes" "$etc/$name.conf"
}

# go_back UNIT PATTERN: writes the state into the file, and takes out the directives that match.
go_back() {
    look_up "$1"
    sed -i -E "/^\s*($2)\s/Id" $etc/redoubtctl.conf
    if [[ -d /run/credentials/$1.service ]]; then
        # The export needs the unit's credentials, which go when it stops.
        export CREDENTIALS_DIRECTORY=$work/credentials
        cp -r "/run/credentials/$1.service" "$CREDENTIALS_DIRECTORY"
        chown -R redoubt "$CREDENTIALS_DIRECTORY"
        chmod o+x "$work"
    fi
    while_stopped "$1" make_classic "$2"
}

make_classic() {
    if grep -qiE '^\s*config-read-only\s+"?yes' "$etc/$name.conf"; then
        as_member "$program" --export-state "$etc/$name.conf" --dir "$lib/$name" || return
    fi
    as_member sed -i -E "/^\s*($1)\s/Id" "$etc/$name.conf"
}

retire() {
    systemctl -q disable --now "$@" redoubt-vip-agent.socket redoubt-backup.timer
    mkdir -p $lib
    echo "redoubtctl deploy has taken this host out of its deployment." >$lib/removed
}

# drop_copy FILE: deletes data that a node has set aside. The node has named the file, so its own rights have to do.
drop_copy() {
    [[ $1 = /*.aside ]] || { echo "$1 is no file that a node has set aside." >&2; exit 1; }
    as_member rm -f -- "$1"
}
