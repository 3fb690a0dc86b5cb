#!/bin/bash
# The part of `host.sh` that changes a host's files, and takes a change back.
#
# New files and programs are on trial until `keep`. Meanwhile $trial has the old ones, and a copy of these functions. A
# drop-in runs that copy when a unit fails. So the old ones come back also if `deploy` was killed, and the host reboots.
# shellcheck disable=SC2154
trial=/var/lib/redoubt-deploy
hook=/etc/systemd/system/redoubt-.service.d/on-trial.conf
taken_back=/run/redoubt-deploy.taken-back

# The text of a script that has all these functions.
functions() {
    declare -p LC_ALL PATH etc lib trial hook taken_back rpms
    declare -f
    umask -p
}

# rehearse yes|no 'ADDRESS[%INTERFACE]...' 'UNIT...' NAME...: tries the packages, if there are any, and checks the files
# for these units. Prints who else has one of the addresses. The host stays as it is.
rehearse() {
    local first=0 address
    trap 'rm -rf ${unpacked:+"$unpacked"} ${copy:+"$copy"}; [[ -z ${made-} ]] || rmdir "$made"' EXIT
    if [[ $1 = yes ]]; then
        # Many hosts run no programs from /run or /var/tmp.
        unpacked=$(mktemp -d /usr/lib/.redoubt.XXXXXX) first=2
        try_packages "$unpacked"
        PATH=$unpacked/usr/bin:$PATH
    fi
    for address in $2; do probe "$address"; done
    [[ -d $etc ]] || { mkdir "$etc"; made=$etc; }
    copy=$(mktemp -d -p /run)
    cp -a "$etc/." "$copy/etc"
    { functions; declare -p work copy; echo 'check_copy "$@"'; } >"$work/script"
    unshare --mount bash -e "$work/script" $first "${@:3}" >&2
}

probe() {
    local address interface said status=0
    IFS=% read -r address interface <<<"$1"
    said=$(redoubt-vip-hook probe "$address" ${interface:+--interface "$interface"} 2>&1) || status=$?
    case $status in
        0) ;;
        3) printf '\ntaken %s %s\n' "$address" "$said" ;;
        *) printf '\nunknown %s %s\n' "$address" "${said%%$'\n'*}" ;;
    esac
}

# check_copy FIRST 'UNIT...' NAME...: runs in a mount namespace of its own.
check_copy() {
    local at=$1 file unit
    mount -n --bind "$copy/etc" "$etc"
    for file in "${@:3}"; do place "$work/$((at++))" "$file"; done
    for unit in $2; do
        if [[ $unit != redoubt-vip-agent ]] && ! systemctl -q is-active "$unit"; then
            # The folders of these directives are made only for the start.
            find "$etc/" -type f -exec sed -i -E 's/^\s*(dir|logfile|unixsocket)\s+\S.*//I' {} +
        fi
        check "$unit"
    done
}

# place SOURCE NAME: replaces a file in one step.
place() {
    local part=$etc/${2%%/*} user=redoubt new
    # A rehearsal may come before the installation.
    id $user &>/dev/null || user=root
    if [[ $2 = */* ]]; then
        [[ ! -L $part && (! -e $part || -O $part) ]] || fail "$part has to be a folder of root."
        install -d -m 750 -g $user "$etc/${2%/*}"
    fi
    # The agent is in the group redoubt, and must not read the members' passwords.
    local rights=(-m 600 -o "$user")
    case $2 in tls/* | vip-* | redoubtctl.conf | archive.conf) rights=(-m 640) ;; esac
    new=$(mktemp -d "$etc/.new.XXXXXX")
    if ! { install "${rights[@]}" -g $user "$1" "$new/file" && sync "$new/file" && mv -fT "$new/file" "$etc/$2"; }; then
        rm -r "$new"
        fail "Cannot write $etc/$2."
    fi
    rmdir "$new"
}

check() {
    look_up "$1"
    local -x CREDENTIALS_DIRECTORY=/run/credentials/$1.service
    if ! systemctl -q is-active "$1" && systemctl cat "$1" 2>/dev/null | grep -qE '^\s*(Load|Set|Import)Credential'; then
        # Credentials exist only while their unit runs, so its start has to be the check.
        return
    elif [[ $name = vip-agent ]]; then
        # Only 2 means a wrong file. The other findings count once the members run.
        check_agent >"$work/said" 2>&1 || [[ $? != 2 ]] ||
            fail "$(<"$work/said")"$'\nThe agent may read only the files vip-* and tls/*.'
    else
        "$program" --check-config "$etc/$name.conf" >"$work/said" 2>&1 || fail "$(<"$work/said")"
    fi
}

check_agent() {
    local user=redoubt-vip
    id $user &>/dev/null || user=root
    CREDENTIALS_DIRECTORY=/run/credentials/redoubt-vip-agent.service \
        setpriv --reuid $user --regid $user --init-groups redoubt-vip-hook check
}

agent_findings() { check_agent || [[ $? = 1 ]]; }

# put 'UNIT...' NAME...: replaces these files with the received ones, and reloads those of the units that run.
put() {
    local at=0 file unit was_on_trial=
    [[ ! -d $trial ]] || was_on_trial=yes
    trap 'take_back >&2' EXIT
    begin_trial
    for file in "${@:2}"; do
        if [[ -e $etc/$file && ! -e $trial/old/$file && ! -e $trial/new/$file ]]; then
            read_file "$file" >"$work/old"
            install -D -m 600 "$work/old" "$trial/old/$file"
        fi
        install -D -m 600 "$work/$((at++))" "$trial/new/$file"
    done
    find $trial -exec sync {} +
    for file in "${@:2}"; do place "$trial/new/$file" "$file"; done
    sync "$etc"
    for unit in $1; do check "$unit"; done
    for unit in $1; do
        ! systemctl -q is-active "$unit" || control reload "$unit"
    done
    trap - EXIT
    # Certificates change on all hosts in step, so one host must not go back later.
    rm -rf $trial/{old,new}/tls
    [[ $was_on_trial || $(ls -A $trial/new) ]] || end_trial
}

# fall_back_to NAME...: if the next `put` is taken back, these files get the received texts.
fall_back_to() {
    local at=0 file
    begin_trial
    for file; do
        [[ -e $trial/new/$file ]] || install -D -m 600 "$work/$at" "$trial/old/$file"
        at=$((at + 1))
    done
}

demand_no_take_back() {
    [[ ! -e $taken_back ]] ||
        fail "A service has failed, so the host has taken the change back. See 'journalctl -u redoubt-*' there."
}

forget_take_back() { rm -f $taken_back; }

begin_trial() {
    demand_no_take_back
    [[ ! -e $trial/script ]] || return 0
    rm -rf $trial
    mkdir -p $trial/new
    # The failure of these units says nothing about the change.
    units activating,failed >$trial/excused
    install -d "${hook%/*}"
    install -m 644 /dev/stdin $hook <<END
# redoubtctl deploy has made a change that is not proven yet. If a service fails, the old files and programs come back.
[Service]
ExecStopPost=-+/bin/sh -c 'case %p in redoubt-node | redoubt-sentinel | redoubt-vip-agent) ;; *) exit ;; esac; \\
    case \$\$SERVICE_RESULT/\$\$EXIT_STATUS in success/* | oom-kill/* | signal/KILL) exit ;; esac; \\
    grep -qxF %N $trial/excused || \\
    systemd-run -q --no-block --collect --unit take-back-redoubt /bin/bash $trial/script'
END
    { functions; echo "run '' take_back_unasked"; } >$trial/script
    sync $hook $trial/script
    systemctl daemon-reload
}

end_trial() {
    [[ -d $trial ]] || return 0
    rm -rf $trial/script $hook $trial
    rmdir "${hook%/*}" 2>/dev/null || true
    systemctl daemon-reload
}

# keep UNIT...: ends the trial if all these units run, and on the installed programs.
keep() {
    local unit
    demand_no_take_back
    for unit; do
        systemctl -q is-active "$unit" || return 0
        [[ ! -e $trial/version || $(program_of "$unit") != *' (deleted)' ]] || return 0
    done
    end_trial
}

show_trial() { [[ ! -d $trial ]] || echo on-trial; }

take_back_unasked() {
    [[ -d $trial ]] || return 0
    touch $taken_back
    take_back
}

# Whatever somebody else has replaced since the trial began stays.
restore() {
    local file version what=files
    while IFS= read -r -d '' file; do
        read_file "$file" 2>/dev/null | cmp -s - "$trial/new/$file" || continue
        if [[ -e $trial/old/$file ]]; then place "$trial/old/$file" "$file"; else rm "$etc/$file"; fi
    done < <(find $trial/new -type f -printf '%P\0')
    sync "$etc"
    if [[ -e $trial/version ]] && { ! version=$(packages installed_version) || grep -qxF "$version" $trial/version; }; then
        restore_packages
        what='files and programs'
    fi
    end_trial
    echo "The host has its old $what again."
}

# take_back UNIT...: brings the old files and programs back, and restarts these units and those that fail.
# shellcheck disable=SC2120
take_back() {
    local unit
    [[ -d $trial || $# != 0 ]] || return 0
    [[ ! -d $trial ]] || restore
    for unit in $(units active); do
        [[ " $* " = *" $unit "* ]] || systemctl -q reload "$unit" || true
    done
    for unit in $({ printf '%s\n' "$@"; units failed,stop-post,auto-restart,start-pre; } | sort -ru); do
        if ! systemctl -q is-enabled "$unit"; then
            systemctl -q stop "$unit"
        elif ! systemctl -q restart "$unit"; then
            echo "$unit still does not start."
        fi
    done
}
