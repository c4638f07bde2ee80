#!/usr/bin/env bash
# Builds a Debian image for qemu, unless it is cached, and prints its directory, which holds vmlinuz, initrd.img and root.ext4.
#
#   image.sh [PACKAGE..]
#
# The image contains these additional packages, and nothing of detcd. After booting, it mounts the second virtio disk on /mnt, runs /mnt/guest.sh with its
# output on the second serial port, and powers off. Boot it with `snapshot=on`, so that the cached copy stays unchanged.
#
# A build needs root, access to Debian's mirror, and the packages debootstrap and e2fsprogs.
set -euo pipefail
umask 022
here=$(realpath "$(dirname "$0")")
source "$here/skip.sh"

# The host's release has the C library that binaries built here need.
# shellcheck source=/dev/null
suite=$(source /etc/os-release && [ "$ID" = debian ] && echo "${VERSION_CODENAME:-sid}") || suite=stable
cache=$(realpath -m "${CARGO_TARGET_DIR:-$here/../../../../target}/debian-image")
packages=$(IFS=,; set -- linux-image-cloud-amd64 systemd-sysv dbus netbase iproute2 jq "$@"; echo "$*")
image=$cache/$suite-$(sha256sum <<<"$(<"$0") $packages" | cut -c 1-12)
[ ! -d "$image" ] || { echo "$image"; exit; }

[ "$EUID" = 0 ] || skip "building the Debian image needs root"
skip_without debootstrap mke2fs
mkdir -p "$cache"
work=$(mktemp -d "$cache/build.XXXXXX")
# An interrupted debootstrap may leave /proc mounted in the tree.
trap 'rm -rf --one-file-system "$work"' EXIT
trap 'exit 1' INT TERM
tree=$work/tree

# netbase writes the stock /etc/hosts.
if ! debootstrap --variant=minbase --include="$packages" "$suite" "$tree" >"$work/log" 2>&1; then
  tail -n 20 "$work/log" "$tree/debootstrap/debootstrap.log" >&2 || true
  if grep -q 'Failed getting release file' "$work/log"; then skip "Debian's mirror is unreachable"; fi
  exit 1
fi
rm "$tree"/var/cache/apt/archives/*.deb

# debootstrap copies the first two from the host. Debian's installer adds the host name to the third.
: >"$tree/etc/resolv.conf"
echo debian >"$tree/etc/hostname"
printf '127.0.1.1\tdebian\n' >>"$tree/etc/hosts"

echo '/dev/vdb /mnt ext4 ro,nofail,x-systemd.device-timeout=0' >"$tree/etc/fstab"
cat >"$tree/etc/systemd/system/guest.service" <<'END'
[Unit]
RequiresMountsFor=/mnt
SuccessAction=poweroff-force
FailureAction=poweroff-force

[Service]
User=root
WorkingDirectory=~
# As in a login shell.
IgnoreSIGPIPE=no
ExecStart=/bin/sh -c 'stty -opost <&1; /mnt/guest.sh 2>&1 | cat'
StandardOutput=tty
TTYPath=/dev/ttyS1
END
ln -s ../guest.service "$tree/etc/systemd/system/multi-user.target.wants/"

mkdir "$work/image"
cp -L "$tree/vmlinuz" "$tree/initrd.img" "$work/image"
mke2fs -q -t ext4 -d "$tree" "$work/image/root.ext4" 16G >&2
# A concurrent build may have finished first.
mv -T "$work/image" "$image" || [ -d "$image" ]
echo "$image"
