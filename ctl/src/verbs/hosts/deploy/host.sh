#!/bin/bash
# What `redoubtctl deploy` does on a host, as root. It sends this text, a call of `run`, and the contents of files to the
# input of a shell. An action begins only when all of that has arrived, and then goes on to its end even without the
# connection. So a `deploy` that is killed leaves no member stopped, and no file copied but not loaded.
# The other scripts of this folder are sent with it. They collect facts and make calls, and the tool decides (`calls.rs`).
export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
etc=/etc/redoubt lib=/var/lib/redoubt spool=/run
archiver=redoubt-archive archive_drop_in=/etc/systemd/system/redoubt-archive.service.d/store.conf ctl=redoubtctl.conf
umask 077

# for_group NAME: the following calls concern the archiver of a further group.
for_group() {
    archiver=redoubt-archive@$1 ctl=groups/$1/redoubtctl.conf
    archive_drop_in=/etc/systemd/system/$archiver.service.d/store.conf
}

# run 'SIZE...' ACTION ARGUMENT...: receives the files as $work/0, $work/1 and so on, and takes the action.
run() {
    local size count=0 status
    trap '' HUP
    work=$(mktemp -d -p $spool) || return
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

# perform NUMBER: the action whose calls are in that file.
perform() {
    local status
    # In a condition, bash would go on after a call that fails.
    set +e
    (set -e; make_calls "$work/$1")
    status=$?
    set -e
    if [[ $status != 0 && -e $work/takes-back ]]; then take_back >&2; fi
    return $status
}

# The calls become a function, since bash 5.2 loses its variables' scopes when `set -e` ends a file that it sources.
make_calls() {
    local text
    text=$(cat "$1")
    eval "calls() { :; $text"$'\n}'
    calls
}

fail() { echo "$*" >&2; exit 1; }

take_turn() {
    flock -w 120 9 || fail "An earlier action still holds /run/redoubt-deploy.lock. See 'systemctl list-jobs'."
}

# units STATE,...: the members and the agent that are in one of these states.
units() {
    systemctl list-units --plain --no-legend --state "$1" 'redoubt-node@*.service' redoubt-{sentinel,vip-agent}.service |
        sed 's/\.service .*//'
}

program_of() { readlink "/proc/$(systemctl show --value -p MainPID "$1")/exe"; }

# The programs' user may write into $etc, so root follows no link in it.
read_file() { dd if="$etc/$1" iflag=nofollow,nonblock status=none; }

first_data() { find -L "$@" -name lost+found -prune -o -type f -size +0 -print -quit 2>/dev/null; }

fact() { printf '%s\0%s\0%s\0' "$1" "$2" "${3-}"; }

missing_tools() { for tool; do command -v "$tool" >/dev/null || printf '\nmissing %s\n' "$tool"; done; }

# try_port ADDRESS/PORT: prints one line if it takes no connection.
try_port() { { timeout 5 bash -c ": </dev/tcp/$1" 2>&1 || echo failed; } | tr -d '\n'; }

# closed_ports ADDRESS/PORT...
closed_ports() {
    local peer
    for peer; do try_port "$peer" | grep -q . && printf '\nclosed %s\n' "$peer" & done
    wait
}

# listen ADDRESS:PORT...: takes connections and closes them, for a minute at most. Prints `listening` once it does.
listen() {
    local address=${!#} pause
    systemd-run -q --collect --unit port-check-redoubt -p RuntimeMaxSec=60 \
        systemd-socket-activate --accept "${@/#/--listen=}" /bin/true
    address=${address//[][]/}
    for pause in 0.05 0.1 0.2 0.4 0.8 1.6; do
        [[ $(try_port "${address%:*}/${address##*:}") ]] || { printf '\nlistening\n'; return; }
        sleep $pause
    done
}

stop_listening() { systemctl -q stop port-check-redoubt 2>/dev/null || true; }

# sync_us FOLDER: the microseconds that a small write with a sync takes there. The file has no name while it is written.
sync_us() (
    set -C
    exec 8>"$1/sync-$$" && rm "$1/sync-$$" && began=$(date +%s%N) &&
        timeout 5 dd if=/dev/zero of=/dev/fd/8 bs=512 count=50 oflag=dsync status=none &&
        echo $((($(date +%s%N) - began) / 50000))
)

# facts [group=NAME] ADDRESS/PORT... /FOLDER...: describes the host and these folders, and names those of the ports that are silent.
facts() {
    local file unit program peer folder folders=()
    # The user's login scripts may have printed something before.
    printf '\0'
    [[ -d /run/systemd/system ]] || fail "It does not run systemd."
    # A run that was killed may have left its listener.
    stop_listening
    for peer; do
        if [[ $peer = group=* ]]; then for_group "${peer#*=}"; continue; fi
        if [[ $peer = /* ]]; then folders+=("$peer"); continue; fi
        try_port "$peer" | grep -qv refused && fact silent "$peer" &
    done
    wait
    packages facts
    fact version "$(redoubt-node --version | cut -d' ' -f2)"
    [[ ! -e /usr/local/bin/redoubt-node ]] || fact from-sources yes
    fact kernel "$(uname -r)"
    fact systemd "$(systemctl --version | awk 'NR == 1 { print $2 }')"
    fact user-namespaces "$(cat /proc/sys/user/max_user_namespaces)"
    fact drop-ins "$(cat /etc/systemd/system/redoubt-*.service.d/*.conf | grep PrivateUsers)"
    fact memory "$(awk '$1 == "MemTotal:" { print $2 }' /proc/meminfo)"
    for folder in "${folders[@]}"; do
        [[ -z $(first_data "$folder") ]] || fact filled "$folder"
        file=$folder
        until [[ -e $file ]]; do file=$(dirname "$file"); done
        fact disk "$(df -k --output=avail "$file" | tail -n 1)" "$folder"
    done
    fact networks "$(ip -o address | awk '{ print $2, $4 }')"
    fact addresses "$(hostname -I)"
    fact interfaces "$(awk -F: 'NF == 2 { print $1 }' /proc/net/dev)"
    fact listening "$(cat /proc/net/tcp /proc/net/tcp6 | awk '$4 == "0A" { sub(/.*:/, "", $2); print $2 }')"
    mapfile -t -O ${#folders[@]} folders < <(find $etc/ -type f -exec sed -nE 's|^\s*dir\s+"?(/[^"]*[^"[:space:]]).*|\1|Ip' {} +)
    fact data "$(first_data $lib "${folders[@]}")"
    if grep -qs '^appendfsync everysec' $etc/node-*.conf; then
        folder=$(sed -nE 's|^dir "?(/[^"]*[^"[:space:]]).*|\1|p' $etc/node-*.conf | head -n 1)
        fact sync-us "$(sync_us "${folder:-$lib}" 2>/dev/null)"
    fi
    [[ ! -e $lib/removed ]] || fact removed yes
    for file in "$etc"/node-*.had-data; do [[ ! -e $file ]] || fact had-data "$(basename "$file" .had-data)"; done
    [[ ! -d ${trial:?} && ! -e ${taken_back:?} ]] || fact on-trial yes
    [[ ! -e $trial/new/vip-hook.yaml ]] || fact agent-on-trial yes
    for unit in $(units active,reloading,activating,deactivating,failed); do
        ! program=$(program_of "$unit") || fact runs "$unit" "$program"
        ! systemctl -q is-enabled "$unit" || fact enabled "$unit"
    done
    fact backup-timer "$(systemctl is-enabled redoubt-backup.timer 2>/dev/null)"
    if [[ -e $archive_drop_in ]]; then
        fact archive-drop-in "$(<"$archive_drop_in")"
        ! program=$(program_of "$archiver") || fact archiver "$program" "$(systemctl is-enabled "$archiver")"
    fi
    find $etc/ -type l -printf 'link\0%P\0\0' || true
    find $etc/ -type f -size -4096k -printf '%P\0' | while IFS= read -r -d '' file; do
        printf 'file\0%s\0' "$file"
        read_file "$file" | tr -d '\0'
        printf '\0'
    done
    fact clock "$(date +%s)"
}

# journals yes|no: the last lines of the services. Without `yes`, a node's are only those that systemd has written.
journals() {
    local unit last=(journalctl -q --no-pager --no-hostname -o short-iso-precise -n 1000)
    for unit in redoubt-{'node@*',sentinel,vip-agent,'archive*'}.service; do
        printf -- '--- %s\n' "$unit"
        if [[ $1 = no && $unit = redoubt-node* ]]; then "${last[@]}" -u "$unit" -t systemd; else "${last[@]}" -u "$unit"; fi || true
    done
}

# Sets `program` and `name` for the unit of a node or a Sentinel. Its file is $etc/$name.conf, and its folder $lib/$name.
look_up() {
    program=${1%@*} name=${1#redoubt-}
    name=${name/@/-}
}

as_member() { setpriv --reuid redoubt --regid redoubt --clear-groups "$@"; }

# systemctl with the unit's last words if it fails.
control() {
    local since
    since=$(date +%s.%6N)
    systemctl -q "$@" && return
    echo "'systemctl $*' has failed." >&2
    journalctl --sync || true
    journalctl -q -o cat -n 15 --since "@$since" -u "${!#}" | tee "$work/said" >&2
    if grep -q 'Read-only file system' "$work/said"; then
        echo "The unit writes only to its 'dir' and to /var/log/redoubt. Choose a place there, or add" \
            "ReadWritePaths= with 'systemctl edit ${!#}'." >&2
    fi
    return 1
}

reload_if_active() { ! systemctl -q is-active "$1" || control reload "$1"; }

# write_drop_in SOURCE PATH
write_drop_in() { install -D -m 644 "$1" "$2"; sync "$2"; systemctl daemon-reload; }

remove_drop_in() { [[ ! -e $1 ]] || { rm "$1"; systemctl daemon-reload; }; }

make_folder() { [[ -e $1 ]] || install -d -m 750 -o redoubt -g redoubt "$1"; }

make_data_folder() {
    systemd-run -q --collect -p Type=oneshot -p "RequiresMountsFor=\"$1\"" true ||
        fail "The volume of $1 cannot be mounted. See /etc/fstab."
    if [[ ! -L $1 && -z $(first_data "$1") ]]; then install -d -m 750 -o redoubt -g redoubt "$1"; fi
}

# allow_empty FILE...: keeps `data-guard` from holding back those members whose data are gone.
allow_empty() {
    local file folder
    for file; do
        folder=$(read_file "$file.had-data" 2>/dev/null) || continue
        if [[ $folder = /* && -z $(first_data "$folder") ]]; then rm "$etc/$file.had-data"; fi
    done
}

start() {
    local unit
    for unit; do
        control start "$unit" || { take_back >&2; return 1; }
        control enable "$unit"
    done
}

restart() {
    control restart "$1" || { take_back "$1" >&2; return 1; }
}

# take_over UNIT: the first start with the directive imports the role and the votes of the file. The unit starts again also
# if the file cannot be changed.
take_over() {
    local status=0
    look_up "$1"
    control stop "$1"
    as_member sed -i "\$a config-read-only yes" "$etc/$name.conf" || status=$?
    control start "$1"
    return $status
}

# A server of NFS may not let root do this, and then its administrator has to.
make_archive_folder() { [[ $(first_data "$1") ]] || install -d -o redoubt -g redoubt "$1" 2>/dev/null || true; }

demand_writable() {
    as_member test -w "$1" ||
        fail "The user redoubt cannot write to $1. Mount the shared folder there, and give that user the same id on all hosts."
}

archive() (umask 027; as_member timeout 40 redoubtctl archive --config "$etc/$ctl" "$@")

create_archive() { archive create || fail "The archive could not be created."; }

demand_archive() { archive run --dry-run || fail "This host does not reach the archive that all have to share."; }

# restart_archiver DROP-IN
restart_archiver() { write_drop_in "$1" "$archive_drop_in"; control restart "$archiver"; }

enable_archiver() { control enable "$archiver"; }

stop_archiver() {
    systemctl -q stop "$archiver" 2>/dev/null || true
    rm -f /etc/systemd/system/*.wants/"$archiver".service "$archive_drop_in"
}

disable() { [[ $# = 0 ]] || control disable --now "$@"; }

# put_away GROUP FILE: moves a file of a removed group to where only root reads it.
put_away() {
    local away=$etc/.removed/$1
    [[ -s $etc/$2 ]] || return 0
    [[ ! -L $etc/.removed && (! -e $etc/.removed || -O $etc/.removed) ]] || fail "$etc/.removed has to be a folder of root."
    mkdir -p "$away"
    read_file "$2" >"$away/${2##*/}"
    sync "$away/${2##*/}"
    rm -f "$etc/$2" "$etc/$2.had-data"
    # This takes the names again that the members must not have.
    systemd-tmpfiles --create redoubt.conf || true
}

schedule_backups() { control enable --now redoubt-backup.timer; }

stop_agent() {
    systemctl -q disable --now redoubt-vip-agent.{socket,service}
    # Rules that stay in the kernel until the next boot concern only the former address.
    redoubt-vip-hook uninstall || true
}

retire() {
    local folder
    end_trial
    stop_archiver
    for folder in "$etc"/groups/*/; do [[ ! -d $folder ]] || { for_group "$(basename "$folder")"; stop_archiver; }; done
    systemctl -q disable --now "$@" redoubt-vip-agent.socket redoubt-backup.timer
    mkdir -p $lib
    echo "redoubtctl deploy has taken this host out of its deployment." >$lib/removed
}
