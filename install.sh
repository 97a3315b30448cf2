#!/bin/sh
# SPDX-License-Identifier: MIT
# Installs or upgrades piko on Linux: the .deb or .rpm where one fits, otherwise the archive into /usr/local.
# Usage: install.sh [--from ADDRESS] [--prefix DIRECTORY]
#   --from ADDRESS      the folder of a release, as a URL or on this machine; by default that of this file
#   --prefix DIRECTORY  unpack the archive there, such as ~/.local, which needs no root
set -eu

# The address of the release and the key that has signed its checksums. A build of your own has neither; scripts/sign
# writes them here.
RELEASE=
KEY=

say() { echo "piko: $*"; }
fail() { echo "piko: $*" >&2; exit 1; }

as_root() {
    if [ "$(id -u)" = 0 ]; then
        say "$*"
        "$@"
    else
        command -v sudo >/dev/null || fail "this needs root; or choose a folder of yours with --prefix"
        say "sudo $*"
        sudo "$@"
    fi
}

fetch() { # name of a file of the release
    case $from in
    http://* | https://*)
        say "download $from/$1"
        if command -v curl >/dev/null; then
            curl -fsSL -o "$folder/$1" "$from/$1"
        else
            wget -q -O "$folder/$1" "$from/$1"
        fi
        ;;
    *) cp "$from/$1" "$folder/$1" 2>/dev/null ;;
    esac || fail "cannot read $from/$1; 'make dist' builds a release, and --from names its folder"
}

check_signature() {
    [ -n "$KEY" ] || return 0
    if ! command -v openssl >/dev/null; then
        say "without openssl, only the checksum is checked, not the signature"
        rpm_option= # then rpm's own policy applies
        return 0
    fi
    fetch SHA256SUMS.sig
    printf -- '-----BEGIN PUBLIC KEY-----\n%s\n-----END PUBLIC KEY-----\n' "$(echo "$KEY" | fold -w 64)" >"$folder/key"
    openssl dgst -sha256 -verify "$folder/key" -signature "$folder/SHA256SUMS.sig" "$folder/SHA256SUMS" >/dev/null 2>&1 ||
        fail "SHA256SUMS has a wrong signature; nothing was installed"
}

choose_kind() {
    if [ -n "$prefix" ]; then
        echo tar.gz
    elif command -v apt-get >/dev/null; then
        echo deb
    elif rpm --version >/dev/null 2>&1; then # BusyBox has another rpm, which cannot upgrade
        echo rpm
    else
        echo tar.gz
    fi
}

installed_version() {
    case $kind in
    deb) dpkg-query -W -f '${db:Status-Status} ${Version}' piko | sed -n 's/^installed //p' ;;
    rpm) ! rpm -q --quiet piko || rpm -q --qf '%{VERSION}' piko ;;
    tar.gz) "${prefix:-/usr/local}/bin/piko" --version | sed 's/.* //' ;;
    esac 2>/dev/null
}

report_downgrade() {
    old=$(installed_version)
    new=$(echo "$file" | cut -d_ -f2)
    newest=$(printf '%s\n' "$old" "$new" | sort -V 2>/dev/null | tail -n 1)
    [ "${newest:-$new}" = "$new" ] || say "this is a downgrade from $old to $new"
}

version_of() { "$1" --version </dev/null 2>/dev/null | sed -n '1s/.* //p' | grep . || echo "unknown version"; }

# A package warns too, but an older one does not, and the package manager's output hides the line.
report_override() { # the installed program
    for_units=/usr/local/bin/piko # systemd finds it first, whatever this shell's PATH is
    remedy="remove the other program, and restart piko's processes"
    if [ "$kind" = tar.gz ]; then
        for_units=
        remedy="put its directory first in PATH"
    fi
    for other in "$for_units" "$(command -v piko)"; do
        if [ -x "$other" ] && ! [ "$other" -ef "$1" ]; then
            say "warning: $other ($(version_of "$other")) overrides $1 ($(version_of "$1"))" >&2
            say "to use $1, $remedy" >&2
            return
        fi
    done
}

# Without a terminal, rpm fails instead of waiting for another package manager.
wait_for_rpm_lock() {
    for second in $(seq 300); do
        lslocks -nu -o PATH 2>/dev/null | grep -q '/[.]rpm[.]lock' || return 0
        [ "$second" != 1 ] || say "waiting for another package manager"
        sleep 1
    done
}

unpack() { # archive, folder
    if mkdir -p "$2" 2>/dev/null && [ -w "$2" ]; then run=command; else run=as_root; fi
    # Try the program before it replaces one that works. /tmp may forbid programs.
    case $2 in /*) target=${2%/} ;; *) target=$PWD/${2%/} ;; esac
    trial=$($run mktemp -d "$target/.piko.XXXXXX")
    $run tar -xozf "$1" --strip-components=1 -C "$trial"
    version=$($run "$trial/bin/piko" --version) || version=
    can_start=yes
    if [ -n "$version" ] && $run test -x "$trial/lib/piko/check-units"; then
        $run chmod -R a+rX "$trial"
        $run "$trial/lib/piko/check-units" "$trial/bin/piko" "$target/bin/piko" || can_start=
    fi
    $run rm -rf "$trial"
    [ -n "$version" ] || fail "the new piko does not run here; it needs Linux 4.18 or newer"
    [ -n "$can_start" ] || exit 1
    $run tar -xozf "$1" --strip-components=1 -C "$2"
}

main() {
    from=${RELEASE:-$(dirname "$0")}
    prefix=
    rpm_option=--nosignature # the package has no signature of its own; its checksum has
    while [ $# -gt 1 ]; do
        case $1 in
        --from) from=${2%/} ;;
        --prefix) prefix=$2 ;;
        *) fail "unknown option $1" ;;
        esac
        shift 2
    done
    [ $# = 0 ] || fail "unknown option $1, or its value is missing"

    [ "$(uname -s)" = Linux ] || fail "there are files for Linux only"
    case $(uname -m) in
    x86_64) arch=amd64 ;;
    aarch64) arch=arm64 ;;
    *) fail "there is no file for $(uname -m)" ;;
    esac
    kind=$(choose_kind)

    folder=$(mktemp -d)
    trap 'rm -rf "$folder"' EXIT
    chmod 755 "$folder" # apt reads the file as another user
    fetch SHA256SUMS
    check_signature
    sum=$(grep "_linux_$arch\.$kind\$" "$folder/SHA256SUMS") || fail "the release has no .$kind for $arch"
    file=${sum##* }
    fetch "$file"
    (cd "$folder" && echo "$sum" | sha256sum -c - >/dev/null 2>&1) || fail "$file has a wrong checksum"

    report_downgrade
    case $kind in
    # --reinstall and --replacepkgs install another build of the same version.
    deb) as_root apt-get install -y --reinstall --allow-downgrades -o DPkg::Lock::Timeout=300 "$folder/$file" ;;
    rpm)
        wait_for_rpm_lock
        as_root rpm -U --replacepkgs --oldpackage ${rpm_option:+"$rpm_option"} "$folder/$file"
        ;;
    tar.gz) unpack "$folder/$file" "${prefix:=/usr/local}" ;;
    esac
    say "installed $file${prefix:+ in $prefix}; 'piko' shows the first commands"
    report_override "${prefix:-/usr}/bin/piko"
}

main "$@"
