#!/usr/bin/env bash
# The file system and the first process of one of the drill's hosts.
#
#   host.sh create DIR    mounts a copy-on-write view of this machine at DIR/root, with the settings of a stock Debian
#   host.sh boot DIR      runs as process 1 of the host's namespaces, and prints a line when the host can be entered
set -euo pipefail
: "${DRILL_SCRATCH:?is set by run.sh, inside its namespaces}"
dir=${2:?} root=$2/root

case $1 in
  create)
    mkdir -p "$dir"/{upper,work,root}
    mount -t overlay -o "lowerdir=/,upperdir=$dir/upper,workdir=$dir/work" host "$root"
    # Container images have a policy-rc.d, which keeps packages from starting their services.
    rm -f "$root"/etc/{hosts,machine-id,resolv.conf} "$root/usr/sbin/policy-rc.d"
    printf '%s\n' '127.0.0.1 localhost' "127.0.1.1 $HOSTNAME" '::1 localhost ip6-localhost ip6-loopback' \
      'ff02::1 ip6-allnodes' 'ff02::2 ip6-allrouters' >"$root/etc/hosts"
    tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"
    install "$(dirname "$0")/systemctl" "$root/usr/local/sbin"
    mkdir -p "$root"/{home/operator,var/log/drill}
    ;;
  boot)
    mount -t proc proc "$root/proc"
    mount --rbind /dev "$root/dev"
    for name in run tmp dev/shm; do mount -t tmpfs tmpfs "$root/$name"; done
    mount --rbind "$DRILL_SCRATCH/shared" "$root/mnt"
    # The package's scripts start the service only if this directory exists.
    mkdir -p "$root/run/systemd/system"
    ip link set lo up
    # A waiting shell reaps orphans.
    exec chroot "$root" bash -c 'cd /home/operator; echo booted; sleep infinity & wait'
    ;;
esac
