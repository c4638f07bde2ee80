#!/usr/bin/env bash
# Takes one cluster on three hosts through the manual, from the package to the recovery from each disaster.
#
#   run.sh DRILL PROGRAMS DEB [-old DEB] [-full] [-seed N]
#   run.sh DRILL PROGRAMS DEB -etcd BINARY [-switches N] [-seed N]    moves the clients between that etcd and detcd instead
#
# DRILL is the test binary of ../go/drill. PROGRAMS has kubernetes/bin/kube-apiserver, and a virtual environment patroni/ of
# Debian's Python. DEB is the package under test. Needs root, and the Debian packages that `.ci/install drill` installs.
#
# Everything runs in namespaces without a route to the outside, and all files are kept in memory.
set -euo pipefail

[ $# -ge 3 ] || { sed -n '2,/^set/p' "$0" | sed '$d; s/^# \{0,1\}//' >&2; exit 2; }
if [ $$ != 1 ]; then
  DRILL_SCRATCH=$(mktemp -d)
  trap 'rmdir "$DRILL_SCRATCH"' EXIT
  export DRILL_SCRATCH
  unshare --mount --net --ipc --pid --fork --kill-child --mount-proc "$0" "$@" && exit
  echo "To replay: $0 $*"
  exit 1
fi

umask 022
here=$(realpath "$(dirname "$0")") shared=$DRILL_SCRATCH/shared
# The size is only a limit. `detcd doctor` wants free space for the whole quota.
mount -t tmpfs -o size=256g drill "$DRILL_SCRATCH"
mkdir -p "$shared"/{kubernetes,patroni}
for program in kubernetes patroni; do mount --bind -o ro "$2/$program" "$shared/$program"; done
cp "$here/patroni.yaml" "$shared"

ip link set lo up
# A bridge without its own MAC address takes that of a port, and would change it when a host is powered off.
ip link add name lan address 02:00:00:00:00:10 type bridge
ip address add 10.0.1.10/24 dev lan
ip link set lan up

"$1" -test.v -test.timeout 1h -repository "$here/../../../.." -package "$3" "${@:4}"
