#!/bin/bash
# The part of `host.sh` that writes a host's files and has the programs check them, also in a rehearsal.
# shellcheck disable=SC2154

# place SOURCE NAME MODE OWNER: replaces a file in one step.
place() {
    local part=$etc/${2%%/*} owner=$4 group=redoubt new
    # A rehearsal may come before the installation.
    id redoubt &>/dev/null || owner=root group=root
    if [[ $2 = */* ]]; then
        [[ ! -L $part && (! -e $part || -O $part) ]] || fail "$part has to be a folder of root."
        install -d -m 750 -g $group "$part" "$etc/${2%/*}"
    fi
    new=$(mktemp -d "$etc/.new.XXXXXX")
    if ! { install -m "$3" -o "$owner" -g $group "$1" "$new/file" && sync "$new/file" && mv -fT "$new/file" "$etc/$2"; }; then
        rm -r "$new"
        fail "Cannot write $etc/$2."
    fi
    rmdir "$new"
    sync "$etc"
}

check_member_file() {
    look_up "$1"
    CREDENTIALS_DIRECTORY=/run/credentials/$1.service "$program" --check-config "$etc/$name.conf" >"$work/said" 2>&1 ||
        fail "$(<"$work/said")"
}

# Only 2 means a wrong file. The other findings count once the members run.
check_agent_file() {
    check_agent >"$work/said" 2>&1 || [[ $? != 2 ]] ||
        fail "$(<"$work/said")"$'\nThe agent may read only the files vip-* and tls/*.'
}

check_agent() {
    local user=redoubt-vip
    id $user &>/dev/null || user=root
    CREDENTIALS_DIRECTORY=/run/credentials/redoubt-vip-agent.service \
        setpriv --reuid $user --regid $user --init-groups redoubt-vip-hook check
}

agent_findings() { check_agent || [[ $? = 1 ]]; }

# A rehearsal leaves the host as it is.
begin_rehearsal() {
    export work unpacked='' copy='' made=''
    trap 'rm -rf ${unpacked:+"$unpacked"} ${copy:+"$copy"}; [[ -z $made ]] || rmdir "$made"' EXIT
}

# probe ADDRESS INTERFACE: asks the neighbours who has the address.
probe() {
    local said status=0
    said=$(redoubt-vip-hook probe "$1" ${2:+--interface "$2"} 2>&1) || status=$?
    printf '\nprobed %s %s %s\n' "$1" $status "${said%%$'\n'*}"
}

# in_copy SCRIPT: runs it in a mount namespace of its own. It has to begin with `enter_copy`.
in_copy() {
    [[ -d $etc ]] || { mkdir -m 755 "$etc"; made=$etc; }
    copy=$(mktemp -d -p /run)
    cp -a "$etc/." "$copy/etc"
    unshare --mount bash -e "$1" >&2
}

enter_copy() {
    mount -n --bind "$copy/etc" "$etc"
    PATH=${unpacked:+$unpacked/usr/bin:}$PATH
}

# drop_from_copy 'DIRECTIVE|...'
drop_from_copy() { find "${copy:?}/etc" -type f -exec sed -i -E "s/^\s*($1)\s+\S.*//I" {} +; }
