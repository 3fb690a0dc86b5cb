#!/bin/bash
# The part of `host.sh` that deals with packages. An action receives them as its first two files.
# shellcheck disable=SC2154

# A host may have both tools, but only one of them has installed its system.
package_kind() {
    if command -v rpm >/dev/null && ! dpkg-query -W dpkg &>/dev/null; then echo rpm; else echo deb; fi
}

# Calls one of the functions that `deb.sh` and `rpm.sh` both have:
#     facts, installed_version, version_of FILE, install FILE...
#     unpack FOLDER      unpacks the received packages, and fails if the host cannot take them
#     save NAME FOLDER   writes the file of an installed package
packages() { "$(package_kind)_$1" "${@:2}"; }

# patiently COMMAND...: runs an installer, and again while another one holds its lock.
patiently() (
    local pause
    umask 022
    # Automatic updates give the lock up between two packages, and take it again.
    for pause in 1 2 4 8 15 30 60 120 0; do
        "$@" >/dev/null 2>"$work/installer" && return
        grep -qw 'lock\|locked' "$work/installer" || break
        sleep $pause
    done
    cat "$work/installer" >&2
    return 1
)

cannot_unpack() { fail "A package cannot be unpacked. Make room in /usr, or build it again."; }

# try_packages FOLDER
try_packages() {
    local program
    packages unpack "$1"
    for program in redoubt-node redoubt-sentinel redoubt-vip-hook redoubtctl; do
        timeout 60 "$1/usr/bin/$program" --version >/dev/null ||
            fail "The new $program does not run here. Build the packages with 'make release'."
    done
}

restore_packages() {
    local -A by_hand=([deb]='dpkg --install' [rpm]='rpm --upgrade --force')
    local kind
    kind=$(package_kind)
    packages install "$trial"/*."$kind" || fail "The old programs are not back. Run '${by_hand[$kind]} $trial/*.$kind' there."
}

# install_packages UNIT...
install_packages() {
    local unit
    if packages installed_version >/dev/null; then
        trap 'take_back >&2' EXIT
        begin_trial
        if [[ ! -e $trial/version ]]; then
            packages save redoubtctl "$trial"
            packages save redoubt "$trial"
            sync "$trial"/redoubt*
        fi
        packages version_of "$work/1" >>"$trial/version"
        sync "$trial/version" "$trial"
    fi
    packages install "$work/0" "$work/1"
    # A unit that systemd cannot read never fails, and so would not end the trial.
    for unit; do
        [[ $(systemctl show --value -p LoadState "$unit") = loaded ]] || fail "systemd cannot load $unit. See its journal."
    done
    trap - EXIT
}
