#!/bin/sh
# install.sh install|uninstall: "make install" and "make uninstall". It builds trinas and installs
# the files of the Debian package (debian/trinas.install, .docs and the man pages) below PREFIX. It
# starts and stops nothing, and never touches the data or an existing configuration.
#
#   PREFIX   where the files will be used; the units name it
#   DESTDIR  a directory to put before every path, for staging
#   PERLDIR  where the Proxmox plugin goes
#   VERSION  what trinas --version prints
#   GO       the go command
#
# trinas reads only /etc/trinas, and Proxmox loads plugins only from /usr/share/perl5. With the
# PREFIX /usr or /usr/local, those two are installed there. Any other PREFIX is never left.
set -eu
cd "$(dirname "$0")/.."
umask 022
action=$1

fail() {
    echo "make $action: $*" >&2
    exit 1
}

root=${DESTDIR:-}
: "${PREFIX=/usr/local}"
prefix=${PREFIX%/}
case $prefix in
/usr | /usr/local) system=yes perldir=${PERLDIR:-/usr/share/perl5} ;;
*) system=no perldir=${PERLDIR:-$prefix/share/perl5} ;;
esac
for path in "$PREFIX" "$perldir"; do
    case $path in
    "" | [!/]* | *[!A-Za-z0-9/._+@-]*)
        fail "'$path' cannot be named in a systemd unit: use an absolute path of letters, digits and ._+@-" ;;
    esac
done
manifest=$prefix/share/trinas/installed-files
config=/etc/trinas/trinas.toml

# target DIR: prints where the files go that the package has in DIR; nothing if they are left out.
target() {
    case $1 in
    etc/* | usr/share/pve-manager/*) [ $system = no ] || echo "/$1" ;;
    usr/share/perl5*) echo "$perldir${1#usr/share/perl5}" ;;
    usr/share/zsh/vendor-completions) echo "$prefix/share/zsh/$([ "$prefix" = /usr ] && echo vendor-completions || echo site-functions)" ;;
    *) echo "$prefix/${1#usr/}" ;;
    esac
}

# stage SOURCE DIR: copies a file or a directory to the staging tree. DIR is its place in the package.
stage() {
    dir=$(target "$2")
    [ -n "$dir" ] || return 0
    mkdir -p "$work/tree$dir"
    cp -R "$1" "$work/tree$dir/"
}

# build: compiles as debian/rules does, to $work/out. Nothing is written to the source tree.
build() {
    export CGO_ENABLED=0
    "$GO" build -trimpath -buildvcs=false -ldflags "-s -w -X main.version=$VERSION" -o "$work/out/trinas" ./agent
    GOOS='' GOARCH='' "$GO" run -trimpath -buildvcs=false -tags manual -ldflags "-X main.version=$VERSION" ./agent "$work/out"
}

stage_all() {
    sed "s|^debian/out/|out/|" debian/trinas.install | while read -r source dir; do
        case $source in
        "" | "#"*) ;;
        out/*) stage "$work/$source" "$dir" ;;
        *) stage "$source" "$dir" ;;
        esac
    done
    for page in "$work"/out/man/*; do
        stage "$page" "usr/share/man/man${page##*.}"
    done
    { cat debian/trinas.docs; echo debian/copyright; } | while read -r source; do
        stage "$source" usr/share/doc/trinas
    done
}

# relocate: makes the staged units, scripts, plugin and man pages name the installed files.
relocate() {
    tree=$work/tree
    find "$tree$prefix/lib/systemd/system" "$tree$prefix/lib/udev" "$tree$prefix/share/man" "$tree$perldir" -type f \
        -exec sed -i -E "s#/usr(/(bin|libexec|share|share/doc)/trinas)#$prefix\\1#g" {} +
    # systemd and pct run these scripts with a PATH of their own.
    [ "$prefix" = /usr ] ||
        find "$tree$prefix/libexec/trinas" -type f -exec sed -i "1a PATH=\$PATH:$prefix/bin" {} +
}

# require_writable LIST: fails unless every file in LIST can be created and removed.
require_writable() {
    sed 's|/[^/]*$||' "$1" | sort -u | while read -r dir; do
        dir=$root$dir
        while [ ! -e "$dir" ]; do dir=$(dirname "$dir"); done
        if [ ! -d "$dir" ] || [ ! -w "$dir" ]; then
            fail "cannot write in $dir: run this as root, or choose another PREFIX or DESTDIR"
        fi
    done
}

# remove LIST: removes the files in LIST, and the directories of trinas that this leaves empty.
remove() {
    while read -r file; do
        rm -f "$root$file"
        dir=${file%/*}
        while case ${dir#"$prefix"} in */[Tt]rinas | */[Tt]rinas/*) true ;; *) false ;; esac && rmdir "$root$dir" 2>/dev/null; do
            dir=${dir%/*}
        done
    done <"$1"
}

# The package and an installation in the system's directories would overwrite each other's files.
refuse_beside_package() {
    [ $system = yes ] || return 0
    # shellcheck disable=SC2016 # a field of dpkg-query
    if [ "$(dpkg-query --admindir="$root/var/lib/dpkg" -W -f '${db:Status-Status}' trinas 2>/dev/null)" = installed ]; then
        fail "the Debian package trinas is installed, and owns some of the same files: apt remove trinas first"
    fi
}

next_steps() {
    echo "trinas $VERSION is installed in $root$prefix."
    [ -z "$root" ] || return 0
    if [ $system = no ]; then
        echo "Add $prefix/bin to PATH. systemd and Proxmox do not look below $prefix:"
        echo "see $prefix/share/doc/trinas/docs/installation.md."
        return
    fi
    echo "To start the agent, or to restart it after an upgrade:"
    echo "    systemd-sysusers && systemctl daemon-reload && journalctl --update-catalog"
    echo "    trinas data-dir share && systemctl restart trinas-pve.socket trinas-alert.socket"
    echo "    systemctl enable --now trinas.socket trinas-pve.socket trinas-ha trinas-test-clean.timer && systemctl restart trinas"
    echo "On Proxmox, also load the plugin:"
    echo "    systemctl try-reload-or-restart pvedaemon pveproxy pvestatd pvescheduler pve-ha-lrm"
}

install_all() {
    echo "$manifest" >"$work/files"
    require_writable "$work/files" # before the build, which takes a while
    build
    stage_all
    relocate
    (cd "$work/tree" && find . -type f) | cut -c 2- | sort >"$work/staged"
    require_writable "$work/staged"
    grep -vxF "$config" "$work/staged" >>"$work/files"
    if [ -e "$root$manifest" ]; then
        grep -vxFf "$work/files" "$root$manifest" >"$work/obsolete" || true
        remove "$work/obsolete"
    fi
    # The list comes first, so that make uninstall also removes an interrupted installation.
    install -D -m 644 "$work/files" "$root$manifest"
    while read -r file; do
        if [ "$file" = $config ] && { [ -e "$root$file" ] || [ -L "$root$file" ]; }; then continue; fi
        install -D -m "$([ -x "$work/tree$file" ] && echo 755 || echo 644)" "$work/tree$file" "$root$file"
    done <"$work/staged"
    next_steps
}

uninstall_all() {
    [ -e "$root$manifest" ] || fail "nothing is installed in $root$prefix: give the same PREFIX and DESTDIR as to make install"
    { grep -vxF "$manifest" "$root$manifest"; echo "$manifest"; } >"$work/files" # the list goes last
    require_writable "$work/files"
    remove "$work/files"
    echo "trinas is removed from $root$prefix. The configuration and the data directory are kept."
}

refuse_beside_package
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM
case $action in
install) install_all ;;
uninstall) uninstall_all ;;
*) fail "unknown action: use install or uninstall" ;;
esac
