#!/bin/bash
# What `packages.sh` does on a host with Debian's packages.
# shellcheck disable=SC2154

deb_facts() {
    fact architecture "$(dpkg --print-architecture)" deb
    fact packages "$(dpkg-query -W -f '${db:Status-Status} ${Version},' redoubt redoubtctl)"
}

# The version of the packages, if both are wholly installed.
deb_installed_version() {
    [[ $(dpkg-query -W -f '${db:Status-Status},' redoubt redoubtctl 2>/dev/null) = installed,installed, ]] &&
        dpkg-query -W -f '${Version}' redoubt
}

# Prints dpkg's complaint if another program holds its lock.
dpkg_lock() { dpkg --set-selections 2>&1 </dev/null | grep -m 1 -w 'lock\|locked' || true; }

deb_version_of() { dpkg-deb -f "$1" Version; }

deb_install() { DEBIAN_FRONTEND=noninteractive patiently dpkg --force-confold --install "$@"; }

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

# dpkg itself looks at the dependencies only after it has replaced the programs.
deb_unpack() {
    local file need
    for file in "$work/0" "$work/1"; do
        dpkg-deb -x "$file" "$1" || cannot_unpack
        while read -r need; do
            [[ -z $need ]] || has_package "$need" || fail "The packages need $need, which this host lacks. Build them with 'make release'."
        done < <(dpkg-deb -f "$file" Depends | tr , '\n')
    done
}

# Makes a package of an installed one, since nobody may have kept its file.
deb_save() (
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
    rm -r "$root"
)
