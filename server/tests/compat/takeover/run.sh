#!/usr/bin/env bash
# Starts detcd in directories that etcd 3.7 and etcd 3.4 wrote, and migrates from their backups.
#
#   run.sh BINARIES DETCD OLD_ETCD
#
# BINARIES has etcd, etcdctl and etcdutl (see ../go). The etcdctl on PATH is that of etcd 3.4.
set -Eeuo pipefail
binaries=$(realpath "$1") detcd=$(realpath "$2") old_etcd=$(realpath "$3")
url=http://127.0.44.1:2379 peer=http://127.0.44.1:2380 target=http://127.0.44.2:2379
source "$(dirname "$0")/../lib.sh"
exec 3>&1
trap '{ echo "FAILED in line $LINENO: $BASH_COMMAND"; tail -n 8 "$scratch"/*.log | cut -c 1-500; } >&3' ERR
cd "$scratch"

ctl() { "$binaries/etcdctl" --endpoints="$url" "$@"; }
post() { curl -sS --max-time 10 "$url/v3/$1" -d "$2"; }

# launch_in PROGRAM DIR [FLAG..]: sets $member to the member's ID, which is DIR.
launch_in() {
  member=$2
  launch_single "$2" "$1" m1 "$url" "$peer" --heartbeat-interval 20 --election-timeout 200 --bcrypt-cost 4 "${@:3}"
}
start() { launch_in "$@" && await_ready "$member"; }
stop_member() { is_running "$member" && stop "$member"; }
# rejects TEXT DIR [FLAG..]
rejects() {
  launch_in "$detcd" "${@:2}"
  if await_exit "$member"; then return 1; fi
  grep -q -- "$1" "$2.log" && [ -e "$2/member/snap/db" ] && [ ! -e "$2/member.etcd.tmp" ]
}

state() {
  ctl get "" --prefix -w fields | grep -v RaftTerm
  ctl member list -w fields | grep -E '"(ID|PeerURL)"'
  ctl lease list | sort
  ctl user list
}
# converts DIR [FLAG..]: detcd has what the running etcd has, also after a restart.
converts() {
  state >expected
  stop_member
  start "$detcd" "$@"
  cp "$member.log" conversion.log
  state | diff expected -
  stop_member
  start "$detcd" "$@"
  state | diff expected -
}

restored_directories() {
  start "$etcd" source
  ctl put a 1
  ctl snapshot save backup.db
  stop_member
  "${restore[@]}" snapshot restore backup.db --data-dir restored
  cp -a restored used
  start "$detcd" restored
  [ "$(ctl get a --print-value-only)" = 1 ]
  ctl member list | grep '^8e9e05c52164694d, started, m1, http://localhost:2380,'
  stop_member
  start "$etcd" used
  ctl put b 2
  converts used
  stop_member
}

entries_that_change_nothing() {
  start "$etcd" quiet
  ctl put a 1
  ctl user add alice:p
  ctl member update "$(ctl member list | cut -d , -f 1)" --peer-urls=http://127.0.44.1:2390
  stop_member
  start "$etcd" quiet
  post lease/grant '{"ID":7,"TTL":1000}'
  post lease/grant '{"ID":8,"TTL":1000}'
  ctl lease revoke 8
  ctl del absent
  printf 'value("a") = "2"\n\nput a 3\n\n\n' | ctl txn
  ctl put a 2 --lease=99 || true
  ctl user add alice:q || true
  ctl compaction 2 --physical
  ctl alarm list
  converts quiet
  stop_member
}

writes_that_only_the_wal_has() {
  start "$etcd" behind
  ctl put a 1
  stop_member
  cp behind/member/snap/db db
  for write in "put b 1" "del a" "lease grant 1000" "role add app" "compaction 2"; do
    rm -rf crashed && cp -a behind crashed
    start "$etcd" crashed
    # shellcheck disable=SC2086
    ctl $write
    stop_member
    cp db crashed/member/snap/db
    rejects "not shut down cleanly" crashed
  done
}

separate_wal() {
  start "$etcd" separate --wal-dir wal
  ctl put a 1
  stop_member
  rejects "pass the --wal-dir" separate
  start "$etcd" separate --wal-dir wal
  converts separate --wal-dir wal
  stop_member
  # The state of a conversion that crashed before detcd's directory got its name. Its WAL has had no start.
  mv separate/member separate/member.tmp && mv separate/member.etcd separate/member.etcd.tmp
  sed -i '1s/^[0-9]*/0/' wal/owner
  start "$detcd" separate --wal-dir wal
  state | diff expected -
  stop_member
  rm -r separate/member wal && mv separate/member.etcd separate/member && mv separate/member/wal-dir wal
  start "$etcd" separate --wal-dir wal
  state | diff expected -
  stop_member
}

several_members() {
  start "$etcd" several
  ctl member add m2 --learner --peer-urls=http://127.0.44.3:2380
  stop_member
  rejects "one of 2 members" several
}

etcd_started_by_mistake() {
  start "$detcd" ours
  ctl put a 1
  state >expected
  stop_member
  launch_in "$etcd" ours
  if await_exit ours; then return 1; fi
  [ -S ours/member/snap/db ]
  start "$detcd" ours
  state | diff expected -
  stop_member
}

v2_keys() {
  # With a snapshot after every two entries, the key is in the v2 snapshot as well as in the WAL.
  for count in 2 100000; do
    start "$etcd" "v2-$count" --enable-v2 --snapshot-count "$count"
    curl -fsS -X PUT "$url/v2/keys/old" -d value=1
    for n in 1 2 3 4; do ctl put a "$n"; done
    converts "v2-$count"
    grep "does not serve v2 keys" conversion.log
    stop_member
  done
}

# migrates_from_backup: from the running etcd to a new detcd, which keeps running.
migrates_from_backup() {
  ctl snapshot save backup.db
  "$detcd" restore backup.db --data-dir target >restore.log 2>&1
  launch_member target "$detcd" default "$target" http://127.0.44.2:2380 --bcrypt-cost 4
  await_ready target
  "$detcd" migrate --from "$url" --to "$target" --dry-run
  ctl put later 1
  "$detcd" migrate --from "$url" --to "$target" --once >migrate.log 2>&1
}
stop_both() { stop_member && is_running target && stop target && rm -r target; }

old_permissions() {
  start "$etcd" permissions --enable-v2
  curl -fsS -X PUT "$url/v2/keys/old" -d value=1
  ctl role add app
  post auth/role/grant '{"name":"app","perm":{"permType":2,"key":"","range_end":"AA=="}}'
  for user in root alice; do ctl user add "$user:p"; done
  ctl user grant-role alice app
  migrates_from_backup
  grep 'dropped a permission.*role "app"' restore.log
  grep "source has v2 keys" migrate.log
  url=$target ctl auth enable
  (url=$target ctl --user alice:p get later 2>&1 || true) | grep "permission denied"
  stop_both
}

bumped_source_with_an_empty_password() {
  "$binaries/etcdutl" snapshot restore backup.db --data-dir bumped --bump-revision 1000 --mark-compacted
  start "$etcd" bumped
  for user in root alice; do ctl user add "$user:p"; done
  post auth/user/changepw '{"name":"alice","password":""}'
  migrates_from_backup
  url=$target post auth/user/changepw '{"name":"alice","password":"new"}'
  url=$target ctl auth enable
  url=$target post auth/authenticate '{"name":"alice","password":"new"}' | grep token
  stop_both
}

# The backlog is more than migrate accepts in one response. Compacted, it is compared in pages that are too large at first.
large_backlog() {
  start "$etcd" large
  for n in 1 2 3 4 5 6 7 8; do
    for key in $(seq 127); do echo "put a/$n/$key 1"; done | sed '1s/^/\n/; $s/$/\n\n/' | ctl txn >/dev/null
  done
  migrates_from_backup
  head -c 1400000 /dev/zero | tr '\0' v >value
  for n in $(seq 200); do ctl put "b/$n" <value >/dev/null; done
  "$detcd" migrate --from "$url" --to "$target" --once
  url=$target ctl compaction 5
  "$detcd" verify --from "$url" --to "$target" | grep '1217 keys, 0 leases$'
  stop_both
}

run() {
  local case
  for case in restored_directories entries_that_change_nothing writes_that_only_the_wal_has separate_wal several_members \
    etcd_started_by_mistake "$@"; do
    "$case" >case.log 2>&1
    echo "ok $case, $("$etcd" --version | grep 'etcd Version')" >&3
  done
  rm -rf ./*
}
etcd=$binaries/etcd restore=("$binaries/etcdutl")
run bumped_source_with_an_empty_password large_backlog
etcd=$old_etcd restore=(etcdctl)
run v2_keys old_permissions
