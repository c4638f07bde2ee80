#!/usr/bin/env bash
# Installs, runs, removes and purges the packages that deb.sh has put into DIR, as a user would, and leaves this machine as it is:
#
#   deb_test.sh DIR
#
# All of that happens on a copy of the machine's files that is kept in memory (overlayfs), with processes and a network of its
# own, which reaches nothing. There is no systemd in it: the service's command is started as the unit says, by its user. Prints
# each step. The first that fails is named, and ends it with 1. Needs root, or sudo; iproute2; and the packages' dependencies.
set -euo pipefail
export LC_ALL=C

[ $# = 1 ] || { echo "usage: $0 DIR" >&2; exit 2; }
[ "$(id -u)" = 0 ] || exec sudo -- "$0" "$@"
if [ -z "${DETCD_DEB_TEST:-}" ]; then
    export DETCD_DEB_TEST=inside
    exec unshare --mount --net --ipc --pid --fork --kill-child "$0" "$(realpath "$1")"
fi

step="make a root of its own"
trap 'code=$?; [ $code = 0 ] || echo "FAILED: $step" >&2' EXIT
begin() { step=$1; echo "- $step"; }
fail() { echo "$*" >&2; exit 1; }
# is WHAT EXPECTED FOUND
is() { [ "$2" = "$3" ] || fail "$1: '$2' expected, '$3' found"; }

# The mounts go with this process. Of the machine nothing is seen but files: no socket that a service listens on.
memory=/mnt
mount -t tmpfs packages "$memory"
mkdir "$memory"/{changed,work,root}
mount -t overlay -o "lowerdir=/,upperdir=$memory/changed,workdir=$memory/work" packages "$memory/root"
root=$memory/root
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
for dir in run tmp mnt; do mount -t tmpfs "$dir" "$root/$dir"; done
chmod 1777 "$root/tmp"
cp "$1"/*.deb "$root/mnt"
ip link set lo up

chroot=(chroot "$root" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C DEBIAN_FRONTEND=noninteractive)
inside() { "${chroot[@]}" "$@"; }
# It says much when all is well.
quietly() { "$@" >"$memory/said" 2>&1 || { cat "$memory/said" >&2; return 1; }; }
# Triggers are about other packages, and an index of all manual pages takes seconds.
packages() { quietly inside dpkg --no-triggers "$@"; }
field() { dpkg-deb --field "$1" "$2"; }

begin "what is in the packages"
member=$(echo "$root"/mnt/detcd_*.deb) names=$(echo "$root"/mnt/detcd-etcd-compat_*.deb)
for file in "$member" "$names"; do [ -f "$file" ] || fail "one of each is to be in $1"; done
version=$(field "$member" Version)
is "version of the names" "$version" "$(field "$names" Version)"
grep -q 'libc6 (>= ' <<<"$(field "$member" Depends)" || fail "no libc6 among: $(field "$member" Depends)"
list=$(dpkg-deb --contents "$member" | awk '{ print $1, $2, $6 }')
for entry in "-rwxr-xr-x root/root ./usr/bin/detcd" "-rw-r----- root/root ./etc/default/detcd" \
    "-rw-r--r-- root/root ./usr/lib/systemd/system/detcd-backup.service" "-rw-r----- root/root ./etc/default/detcd-backup" \
    "-rw-r--r-- root/root ./usr/lib/systemd/system/detcd.service" "-rw-r--r-- root/root ./usr/lib/sysusers.d/detcd.conf" \
    "-rw-r--r-- root/root ./usr/share/man/man1/"detcd{,-ctl,-util,-restore,-migrate}.1.gz \
    "-rw-r--r-- root/root ./usr/share/doc/detcd/"{copyright,third-party-notices.gz,README.md,docs/SUMMARY.md}; do
    grep -qxF -- "$entry" <<<"$list" || fail "not there: $entry"
done

begin "install detcd $version"
packages --purge detcd-etcd-compat detcd
packages --install "/mnt/${member##*/}"
is "mode and owner of the data directory" "700 detcd:detcd" "$(inside stat -c '%a %U:%G' /var/lib/detcd)"
is "the service" enabled "$(inside systemctl is-enabled detcd.service)"
inside dpkg --verify detcd | grep -v ' /usr/share/' && fail "files are not as they were packed"

begin "detcd-etcd-compat takes the place of the distribution's etcd-client"
mkdir -p "$memory/client"/{DEBIAN,usr/bin}
printf 'Package: etcd-client\nVersion: 3.4\nArchitecture: all\nMaintainer: none\nDescription: stands for it\n' \
    >"$memory/client/DEBIAN/control"
touch "$memory/client/usr/bin/etcdctl"
quietly dpkg-deb -Znone --build "$memory/client" "$root/mnt/client.deb"
packages --install /mnt/client.deb
packages --install "/mnt/${names##*/}"
! inside dpkg --status etcd-client 2>/dev/null | grep -q '^Status: .* installed$' || fail "etcd-client is still there"
for name in etcd etcdctl etcdutl; do is "/usr/bin/$name" detcd "$(inside readlink "/usr/bin/$name")"; done

# What systemd would do: the unit's variables, its file of settings, its user, no privileges.
unit=$root/usr/lib/systemd/system/detcd.service
mapfile -t variables < <(sed -n 's/^Environment=//p' "$unit" | sed 's/%m/machine/')
command=$(sed -n 's/^ExecStart=//p' "$unit")
user=$(sed -n 's/^User=//p' "$unit")
member_pid=""
start_member() {
    local tries
    : >"$memory/log"
    "${chroot[@]}" "${variables[@]}" setpriv --reuid "$user" --regid "$user" --init-groups --no-new-privs --inh-caps=-all \
        sh -c "cd / && umask 077 && exec $command" >"$memory/log" 2>&1 &
    member_pid=$!
    for ((tries = 0; tries < 200; tries++)); do
        grep -q "ready to serve client requests" "$memory/log" && return
        kill -0 "$member_pid" 2>/dev/null || break
        sleep 0.05
    done
    cat "$memory/log" >&2
    fail "it does not serve"
}
stop_member() {
    local code=0
    kill "$member_pid"
    wait "$member_pid" || code=$?
    # Both are a clean end to systemd: by itself, or by the signal.
    [ $code = 0 ] || [ $code = 143 ] || { cat "$memory/log" >&2; fail "it ended with $code"; }
}
etcdctl() { inside setpriv --reuid nobody --regid nogroup --clear-groups timeout 10 etcdctl "$@"; }

begin "start $command as $user, put and get with etcdctl"
start_member
is "who runs it" "$user" "$(inside stat -c %U "/proc/$member_pid")"
is "put" OK "$(etcdctl put greeting hello)"
is "get" hello "$(etcdctl get greeting --print-value-only)"

begin "stop it, start it again: the key is there"
stop_member
start_member
is "get" hello "$(etcdctl get greeting --print-value-only)"
stop_member

begin "remove: programs go, data and settings stay"
packages --remove detcd-etcd-compat detcd
for path in /usr/bin/{detcd,etcd,etcdctl,etcdutl} /usr/lib/systemd/system/detcd.service; do
    ! inside test -e "$path" -o -L "$path" || fail "$path is still there"
done
[ -d "$root/var/lib/detcd/member/wal" ] || fail "the data is gone"
[ -f "$root/etc/default/detcd" ] || fail "the settings are gone"

begin "install again: the member goes on with its data, and only the first installation sets defaults"
grep -qx ETCD_COMPACT_ON_PRESSURE=true "$root/etc/default/detcd-initial" || fail "the first installation set no defaults"
rm "$root/etc/default/detcd-initial"
packages --install "/mnt/${member##*/}" "/mnt/${names##*/}"
[ ! -e "$root/etc/default/detcd-initial" ] || fail "a later installation changed the defaults"
start_member
is "get" hello "$(etcdctl get greeting --print-value-only)"
stop_member

begin "purge: nothing is left"
packages --purge detcd-etcd-compat detcd
# What is gone of the machine's own files is a device there.
left=$(find "$memory/changed" -name '*detcd*' ! -type c)
[ -z "$left" ] || fail "left: $left"
! inside id "$user" >/dev/null 2>&1 || fail "the user $user is still there"
echo "all is well"
