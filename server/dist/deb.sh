#!/usr/bin/env bash
# Makes packages for Debian, and what is built on it, of a binary that is built:
#
#   deb.sh target/dist/detcd DIR
#
# DIR/detcd_VERSION_ARCH.deb is the member as a service, DIR/detcd-etcd-compat_VERSION_all.deb its names `etcd`, `etcdctl` and
# `etcdutl`, in the place of the distribution's etcd. The same binary and the same SOURCE_DATE_EPOCH (the last commit's time, if
# it is not set) give the same bytes. DEBFULLNAME and DEBEMAIL say who answers for the packages. Needs dpkg-dev, and the crates as
# cargo unpacked them. The binary must run here: its manual pages are what it says of itself.
set -euo pipefail
umask 022
export LC_ALL=C

[ $# = 2 ] || { echo "usage: $0 BINARY DIR" >&2; exit 2; }
here=$(realpath "$(dirname "$0")")
root=$(realpath "$here/../..")
binary=$(realpath "$1")
mkdir -p "$2"
out=$(realpath "$2")
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct)}
# Every Debian reads xz. DPKG_DEB_COMPRESSOR_TYPE=none makes large packages in no time.
export SOURCE_DATE_EPOCH DPKG_DEB_COMPRESSOR_TYPE="${DPKG_DEB_COMPRESSOR_TYPE:-xz}"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

version=$(awk -F '"' '/^\[/ { ours = $0 == "[workspace.package]" } ours && /^version = / { print $2 }' "$root/Cargo.toml")
[ "$("$binary" --version | sed -n 's/^detcd Version: //p')" = "$version" ] ||
    { echo "$binary is not of version $version, which Cargo.toml has" >&2; exit 1; }
# Whoever asks for etcd of some version asks for what it can do.
etcd_version=$("$binary" --version | sed -n 's/^etcd Version: //p')
# 1.0.0-rc.1 comes before 1.0.0, and a hyphen would begin a revision of the package.
version=${version/-/\~}
architecture=$(dpkg --print-architecture)
maintainer="${DEBFULLNAME:-detcd maintainers} <${DEBEMAIL:-maintainers@detcd.invalid}>"

# manual NAME WHAT COMMAND..: a page of what a command prints, as it prints it.
manual() {
    echo ".TH ${1^^} 1 $(date -u -d "@$SOURCE_DATE_EPOCH" +%F) \"detcd $version\""
    printf '.SH NAME\n%s \\- %s\n.SH DESCRIPTION\n.nf\n' "$1" "$2"
    # A dot or a quote that begins a line would be a request to the formatter.
    "${@:3}" | sed -e 's/\\/\\e/g' -e 's/-/\\-/g' -e "s/^[.']/\\\\\&&/"
    echo .fi
}

# helps ctl|util [COMMAND..]: what a command says of itself, and then what each one below it does. Their names are what is followed
# by two spaces at least.
helps() {
    local said name
    said=$("$binary" "$1" help "${@:2}")
    printf '%s\n\n' "$said" | sed '/^Run `.*` to list the global flags\.$/d'
    for name in $(sed -n 's/^  \([a-z][a-z-]*\)  .*/\1/p' <<<"$said"); do helps "$@" "$name"; done
}

# command_line ctl|util: all of it.
command_line() {
    helps "$1"
    "$binary" "$1" options
}

# document PACKAGE: what each package has to say of itself.
document() {
    local to="$work/$1/usr/share/doc/$1"
    mkdir -p "$to"
    {
        echo "detcd, a consistent key-value store compatible with the etcd v3 API."
        echo
        echo "Licence: Apache-2.0, in /usr/share/common-licenses/Apache-2.0"
        if [ "$1" = detcd ]; then
            echo
            echo "The program holds work of others, under the licences in third-party-notices.gz beside this file."
        fi
    } >"$to/copyright"
    printf '%s (%s) unstable; urgency=medium\n\n  * Release %s.\n\n -- %s  %s\n' "$1" "$version" "$version" "$maintainer" \
        "$(date -u -R -d "@$SOURCE_DATE_EPOCH")" | gzip -9n >"$to/changelog.gz"
}

# check_links DIR: fails if a Markdown page under DIR links to a local file that does not exist. Skips code blocks.
check_links() {
    local page link status=0
    # shellcheck disable=SC2016 # The backticks are Markdown code fences.
    while read -r page; do
        while read -r link; do
            [ -e "$(dirname "$page")/$link" ] || { echo "dead link in packaged ${page#"$1"/}: $link" >&2; status=1; }
        done < <(sed '/^ *```/,/^ *```/d' "$page" | grep -o ']([^)]*)' | sed -e '\|://|d' -e 's/^](//; s/[#)].*//')
    done < <(find "$1" -name '*.md')
    return "$status"
}

# pack PACKAGE ARCHITECTURE: with the fields that standard input has.
pack() {
    local tree="$work/$1" size
    # As dpkg counts: files in whole kibibytes, and one for each entry that is none.
    size=$(find "$tree" -mindepth 1 -path "$tree/DEBIAN" -prune -o -type f -printf '%s\n' -o -printf '1\n' |
        awk '{ sum += int(($1 + 1023) / 1024) } END { print sum }')
    mkdir -p "$tree/DEBIAN"
    {
        printf 'Package: %s\nVersion: %s\nArchitecture: %s\nMaintainer: %s\n' "$1" "$version" "$2" "$maintainer"
        printf 'Installed-Size: %s\nSection: net\nPriority: optional\n' "$size"
        cat
    } >"$tree/DEBIAN/control"
    (cd "$tree" && find . -path ./DEBIAN -prune -o -type f -printf '%P\0' | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
    find "$tree" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +
    dpkg-deb --root-owner-group --build "$tree" "$out"
}

tree=$work/detcd
mkdir -p "$tree/usr/bin" "$tree/usr/share/man/man1" "$tree/DEBIAN"
document detcd
install -m 755 "$binary" "$tree/usr/bin/detcd"
# Names of functions stay: profiles (--enable-pprof) and backtraces are read by them.
strip --strip-debug "$tree/usr/bin/detcd"
install -D -m 644 "$here/detcd.service" "$tree/usr/lib/systemd/system/detcd.service"
install -m 644 "$here/detcd-backup.service" "$tree/usr/lib/systemd/system"
install -D -m 644 "$here/detcd.sysusers" "$tree/usr/lib/sysusers.d/detcd.conf"
# A password may come to stand in it.
install -D -m 640 "$here/detcd.default" "$tree/etc/default/detcd"
install -m 640 "$here/detcd-backup.default" "$tree/etc/default/detcd-backup"
printf '%s\n' /etc/default/detcd /etc/default/detcd-backup >"$tree/DEBIAN/conffiles"
for script in postinst prerm postrm; do install -m 755 "$here/deb/$script" "$tree/DEBIAN/$script"; done
man=$tree/usr/share/man/man1
manual detcd "a consistent key-value store compatible with the etcd v3 API" "$binary" --help | gzip -9n >"$man/detcd.1.gz"
# `man detcd ctl` finds them by these names.
manual detcd-ctl "command-line client for detcd and etcd" command_line ctl | gzip -9n >"$man/detcd-ctl.1.gz"
manual detcd-util "inspect and restore snapshot files" command_line util | gzip -9n >"$man/detcd-util.1.gz"
manual detcd-restore "create a data directory from a snapshot file" "$binary" restore --help | gzip -9n >"$man/detcd-restore.1.gz"
manual detcd-recover "recover from a lost disk, quorum or cluster" "$binary" recover --help | gzip -9n >"$man/detcd-recover.1.gz"
manual detcd-convert "convert a data directory for an earlier release" "$binary" convert --help |
    gzip -9n >"$man/detcd-convert.1.gz"
manual detcd-migrate "replicate a live cluster to a restored copy" "$binary" migrate --help |
    gzip -9n >"$man/detcd-migrate.1.gz"
manual detcd-verify "compare two clusters" "$binary" verify --help | gzip -9n >"$man/detcd-verify.1.gz"
"$here/notices.sh" | gzip -9n >"$tree/usr/share/doc/detcd/third-party-notices.gz"
# Links in the manual never leave docs/, so packaging all of it keeps them valid.
doc=$tree/usr/share/doc/detcd
install -D -m 644 -t "$doc/docs" "$root"/docs/*.md
install -D -m 644 -t "$doc/docs/images" "$root"/docs/images/*
install -m 644 "$root/CHANGELOG.md" "$root/SECURITY.md" "$doc"
# These two pages describe the source tree and are not packaged, so links to them become plain text.
sed -E 's/\[([^]]*)\]\(((ARCHITECTURE|CONTRIBUTING)\.md)[^)]*\)/\1 (\2 in the repository)/g' "$root/README.md" >"$doc/README.md"
check_links "$doc"

# It looks at the libraries of this machine, and wants to be in a source package. Relocations say nothing of libraries, and take
# it seconds to read.
mkdir -p "$work/debian" "$work/linked/DEBIAN"
printf 'Source: detcd\n\nPackage: detcd\nArchitecture: any\n' >"$work/debian/control"
objcopy --remove-section='.rel*.dyn' "$tree/usr/bin/detcd" "$work/linked/detcd"
# The package will run with Debian's libraries, even if a locally installed compiler puts its own first on this host.
debian_libraries=/usr/lib/$(dpkg-architecture -qDEB_HOST_MULTIARCH)
libraries=$(cd "$work" && dpkg-shlibdeps -l"$debian_libraries" -O linked/detcd | sed -n 's/^shlibs:Depends=//p')
[ -n "$libraries" ] || { echo "no package is known for the libraries of $binary" >&2; exit 1; }

pack detcd "$architecture" <<END
Depends: $libraries, systemd | systemd-standalone-sysusers | systemd-sysusers
Recommends: ca-certificates
Suggests: detcd-etcd-compat
Description: consistent key-value store compatible with the etcd v3 API
 A replicated key-value store that clients of etcd v3 use unchanged: keys with
 their history, transactions, watches, leases, locks, users and roles.
 .
 This package has the member as a service, and the command line: detcd ctl and
 detcd util.
END

tree=$work/detcd-etcd-compat
mkdir -p "$tree/usr/bin" "$tree/usr/share/man/man1"
document detcd-etcd-compat
for name in etcd etcdctl etcdutl; do ln -s detcd "$tree/usr/bin/$name"; done
for name in detcd:etcd detcd-ctl:etcdctl detcd-util:etcdutl; do
    ln -s "${name%:*}.1.gz" "$tree/usr/share/man/man1/${name#*:}.1.gz"
done

# The same files are in the distribution's packages: this one takes their place, and does for those who depend on them.
pack detcd-etcd-compat all <<END
Depends: detcd (= $version)
Provides: etcd-client (= $etcd_version), etcd-server (= $etcd_version)
Conflicts: etcd-client, etcd-server
Replaces: etcd-client, etcd-server
Description: detcd under the names etcd, etcdctl and etcdutl
 For scripts and people that call etcd's programs by their names. It takes the
 place of the packages etcd-client and etcd-server.
END
