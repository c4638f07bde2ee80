#!/usr/bin/env bash
# Runs the README's first commands, the Debian package and the recovery runbooks under real systemd, in a stock Debian that qemu
# emulates without a network device. guest.sh has the steps.
#
#   run.sh DETCD_BINARY
#
# Needs x86-64 Linux and the Debian packages debootstrap, qemu-system-x86, e2fsprogs and dpkg-dev. The first run also needs root
# and Debian's mirror, for image.sh. A debug build takes about 8 CPU-minutes.
set -euo pipefail

[ $# = 1 ] || { echo "usage: $0 DETCD_BINARY" >&2; exit 2; }
detcd=$(realpath "$1") here=$(realpath "$(dirname "$0")")
root=$(realpath "$here/../../../..")
source "$here/../lib.sh"
source "$here/skip.sh"
require_programs "$detcd"
[ "$(uname -sm)" = "Linux x86_64" ] || skip "the guest needs a binary for x86-64 Linux"
skip_without qemu-system-x86_64 mke2fs dpkg-shlibdeps
image=$("$here/image.sh")

payload=$scratch/payload
DPKG_DEB_COMPRESSOR_TYPE=none "$root/server/dist/deb.sh" "$detcd" "$payload" >/dev/null
strip --strip-debug -o "$payload/detcd" "$detcd"
cp -r "$here"/{guest.sh,../lib.sh,../readme} "$root"/{README.md,docs} "$payload"
mke2fs -q -t ext4 -d "$payload" "$scratch/payload.ext4" 4G >/dev/null

# With -icount, a busy guest's clock counts instructions, so slow emulation or a loaded host cannot trip the default timeouts of
# the manual's commands. That clock runs 5 to 10 times slower. The deadline in guest.sh comes first, and prints the journal.
timeout --foreground 60m qemu-system-x86_64 -accel tcg -icount shift=0 -smp 1 -m 2G -nodefaults -nic none -display none -no-reboot \
  -kernel "$image/vmlinuz" -initrd "$image/initrd.img" -append 'root=/dev/vda rw console=ttyS0 panic=-1' \
  -drive "file=$image/root.ext4,format=raw,if=virtio,snapshot=on" \
  -drive "file=$scratch/payload.ext4,format=raw,if=virtio,readonly=on" \
  -device virtio-rng-pci -serial "file:$scratch/console" -serial stdio </dev/null | tee "$scratch/output" || true

# qemu's exit status says nothing about the guest.
grep -qx 'guest: passed' "$scratch/output" && exit
grep -qx 'guest: failed' "$scratch/output" || { echo "The guest did not finish. Its console:"; tail -n 60 "$scratch/console" || true; }
printf 'FAILED; replay with: %q %q\n' "$here/run.sh" "$detcd"
exit 1
