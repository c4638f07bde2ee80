#!/usr/bin/env bash
# Assembles every image that the node needs from local files, as archives in DIR.
#
#   images.sh DETCD OLD_DETCD GO_PROGRAMS DIR
set -euo pipefail
here=$(realpath "$(dirname "$0")")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$4"
export CONTAINERS_STORAGE_CONF=$work/storage.conf
printf '[storage]\ndriver = "vfs"\ngraphroot = "%s"\nrunroot = "%s"\n' "$work/graph" "$work/run" >"$CONTAINERS_STORAGE_CONF"

# assemble TREE TAG [INSTRUCTION]
assemble() { printf 'FROM scratch\nCOPY . /\n%s\n' "${3:-}" | buildah build --quiet --file - --tag "$2" "$work/$1" >/dev/null; }

# In place of the distroless base, the same libraries from this machine's Debian.
mkdir -p "$work"/base/{etc,tmp}
chmod 1777 "$work/base/tmp"
# The image's loader searches only Debian's directories, so ignore the libraries of a locally installed compiler.
LD_LIBRARY_PATH=/lib/$(uname -m)-linux-gnu ldd "$1" "$2" "$3/etcd" "$(command -v busybox)" | grep -o '/[^ ]*\.so[^ ]*' | sort -u | xargs cp -L --parents -t "$work/base"
assemble base localhost/base
"$here/../../../dist/image.sh" "$1" registry.test/detcd/etcd:3.7.5 "$4/new.tar" localhost/base
"$here/../../../dist/image.sh" "$2" registry.test/detcd/etcd:old "$4/old.tar" localhost/base

cp -a "$work/base" "$work/etcd"
install -D -t "$work/etcd/usr/local/bin" "$3/etcd"
assemble etcd "docker-archive:$4/etcd.tar:registry.test/upstream/etcd:3.7.5"

# This is the pause image too.
install -D -t "$work/base/bin" "$(command -v busybox)"
for name in $(busybox --list | grep -vx busybox); do ln -s busybox "$work/base/bin/$name"; done
assemble base "docker-archive:$4/busybox.tar:registry.test/busybox:local" 'CMD ["/bin/sleep", "inf"]'
