#!/usr/bin/env bash
# Packs a Linux binary, with its licences and the systemd files, into DIR/detcd-VERSION-linux-ARCH.tar.gz.
#
#   archive.sh target/dist/detcd DIR
#
# The binary must run on this machine, because it reports its own version and architecture. The same binary and the same
# SOURCE_DATE_EPOCH (by default, the time of the last commit) give the same bytes.
set -euo pipefail
umask 022
export LC_ALL=C

[ $# = 2 ] || { echo "usage: $0 BINARY DIR" >&2; exit 2; }
here=$(realpath "$(dirname "$0")")
root=$(realpath "$here/../..")
binary=$(realpath -e "$1")
epoch=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct)}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

version=$("$binary" --version | sed -n 's/^detcd Version: //p')
platform=$("$binary" --version | sed -n 's/^Go OS\/Arch: //p')
[[ -n $version && -n $platform ]] || { echo "$1 is not a detcd binary" >&2; exit 1; }
name=detcd-$version-${platform/\//-}
tree=$work/$name

install -D -m 644 -t "$tree/systemd" "$here"/detcd{,-backup}.{service,default} "$here/detcd.sysusers"
install -m 644 "$root/LICENSE" "$root/CHANGELOG.md" "$tree"
"$here/notices.sh" >"$tree/third-party-notices"
install -m 755 "$binary" "$tree/detcd"
# Keep the symbol names, which profiles (--enable-pprof) and backtraces need.
strip --strip-debug "$tree/detcd"
# etcd's archives have these three commands at the top level.
for command in etcd etcdctl etcdutl; do ln -s detcd "$tree/$command"; done

tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$epoch" -c "$name" | gzip -n >"$work/archive"
install -D -m 644 "$work/archive" "$2/$name.tar.gz"
echo "$2/$name.tar.gz"
