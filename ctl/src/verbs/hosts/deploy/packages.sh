#!/bin/bash
# The part of `host.sh` that deals with Debian's packages. An action receives them as its first two files.
# shellcheck disable=SC2154

# The version of the packages, if both are wholly installed.
installed_version() {
    [[ $(dpkg-query -W -f '${db:Status-Status},' redoubt redoubtctl 2>/dev/null) = installed,installed, ]] &&
        dpkg-query -W -f '${Version}' redoubt
}

# Prints dpkg's complaint if another program holds its lock.
dpkg_lock() { dpkg --set-selections 2>&1 </dev/null | grep -m 1 -w 'lock\|locked' || true; }

dpkg_install() (
    local pause
    umask 022
    # Automatic updates give the lock up between two packages, and take it again.
    for pause in 1 2 4 8 15 30 60 120 0; do
        DEBIAN_FRONTEND=noninteractive dpkg --force-confold --install "$@" >/dev/null 2>"$work/dpkg" && return
        grep -qw 'lock\|locked' "$work/dpkg" || break
        sleep $pause
    done
    cat "$work/dpkg" >&2
    return 1
)

# has_package 'NAME (RELATION VERSION) | ...'
has_package() {
    local package relation wanted found
    while read -r package relation wanted; do
        found=$(dpkg-query -W -f '${db:Status-Status} ${Version}\n' "${package%:any}" 2>/dev/null |
            sed -nE '/^(installed|triggers-\w+) /{s///p;q}')
        [[ $package != redoubtctl ]] || found=$(dpkg-deb -f "$work/0" Version)
        if [[ $found ]] && { [[ -z $relation ]] || dpkg --compare-versions "$found" "$relation" "$wanted"; }; then return; fi
    done < <(tr '|()' '\n  ' <<<"$1")
    return 1
}

# try_packages FOLDER: dpkg itself looks at the dependencies only after it has replaced the programs.
try_packages() {
    local file need program fix="Build the packages on a machine with the hosts' release of the system."
    for file in "$work/0" "$work/1"; do
        dpkg-deb -x "$file" "$1" || fail "A package cannot be unpacked. Make room in /usr, or build it again."
        while read -r need; do
            [[ -z $need ]] || has_package "$need" || fail "The packages need $need, which this host lacks. $fix"
        done < <(dpkg-deb -f "$file" Depends | tr , '\n')
    done
    for program in redoubt-node redoubt-sentinel redoubt-vip-hook redoubtctl; do
        timeout 60 "$1/usr/bin/$program" --version >/dev/null || fail "The new $program does not run here. $fix"
    done
}

# repack NAME FOLDER: makes a package of an installed one, since nobody may have kept its file.
repack() (
    local root=$work/$1 part
    umask 022
    mkdir -p "$root/DEBIAN"
    dpkg-query -L "$1" | sed -n 's|^/||p' | tar -c --no-recursion --ignore-failed-read -T - 2>/dev/null | tar -x -C "$root"
    dpkg-query -s "$1" | sed -E '/^(Status:|Config-Version:|Conffiles:| \/)/d' >"$root/DEBIAN/control"
    for part in $(dpkg-query --control-list "$1"); do
        dpkg-query --control-show "$1" "$part" >"$root/DEBIAN/$part"
        [[ $part = md5sums ]] || chmod +x "$root/DEBIAN/$part"
    done
    [[ ! -d $root/etc ]] || find "$root/etc" -type f -printf '/etc/%P\n' >"$root/DEBIAN/conffiles"
    dpkg-deb -Znone --build "$root" "$2/$1.deb" >/dev/null
    sync "$2/$1.deb"
    rm -r "$root"
)

# install_packages UNIT...
install_packages() {
    local unit
    if installed_version >/dev/null; then
        trap 'take_back >&2' EXIT
        begin_trial
        if [[ ! -e $trial/version ]]; then
            repack redoubtctl "$trial"
            repack redoubt "$trial"
        fi
        dpkg-deb -f "$work/1" Version >>"$trial/version"
        sync "$trial/version" "$trial"
    fi
    dpkg_install "$work/0" "$work/1"
    # A unit that systemd cannot read never fails, and so would not end the trial.
    for unit; do
        [[ $(systemctl show --value -p LoadState "$unit") = loaded ]] || fail "systemd cannot load $unit. See its journal."
    done
    trap - EXIT
}
