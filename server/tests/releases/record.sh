#!/usr/bin/env bash
# Records the data fixture of a release: directories written by its binary, and its responses to a list of queries.
# Usage: record.sh RELEASE DETCD ETCDCTL. Writes RELEASE.tar.gz next to this script. Never record a release again.
set -euo pipefail
release=$1 detcd=$(realpath "$2") etcdctl=$(realpath "$3")
archive=$(realpath "$(dirname "$0")")/$release.tar.gz
work=$(mktemp -d)
pids=()
trap '[ ${#pids[@]} = 0 ] || stop KILL; rm -rf "$work"' EXIT

ctl() { "$etcdctl" --endpoints=127.0.0.1:10411 --command-timeout=30s "$@"; }

# The WAL and the snapshots each get every kind of write.
write() {
  local lease
  ctl put "$1/key" first
  ctl put "$1/key" second
  ctl put "$1/deleted" value
  # Long enough for a value file.
  ctl put "$1/long" "$(printf '%0100d' 7)"
  ctl compact "$(ctl get a -w fields | awk '/"Revision"/ { print $3 - 1 }')"
  ctl del "$1/d" --prefix
  printf '\0\377\n' | ctl put "$1/binary"
  lease=$(ctl lease grant 86400 | cut -d ' ' -f 2)
  ctl put "$1/leased" value --lease "$lease"
  ctl put "$1/leased" kept --ignore-lease
  lease=$(ctl lease grant 60 | cut -d ' ' -f 2)
  ctl put "$1/revoked" value --lease "$lease"
  ctl lease revoke "$lease"
  ctl put "$1/expired" value --lease "$(ctl lease grant 2 | cut -d ' ' -f 2)"
  until [ -z "$(ctl get "$1/expired")" ]; do sleep 0.2; done
  # These compares exceed the limit that 1cb1e23 introduced, so that release rejects the transaction.
  go -C "$(dirname "$archive")/../compat/go" run ./widetxn 127.0.0.1:10411 "$1" || [ "$release" != b3f1ceb ]
  if [ "$release" != b3f1ceb ]; then
    ctl user add "$1:password"
    ctl role add "$1"
    ctl role grant-permission "$1" readwrite "$1/" --prefix
    ctl user grant-role "$1" "$1"
  fi
}

# start SIZE SNAPSHOT_COUNT: the second member takes no snapshots, so that members migrate from different indexes.
start() {
  local i cluster=""
  for i in $(seq "$1"); do cluster+="${cluster:+,}m$i=http://127.0.0.1:1040$i"; done
  for i in $(seq "$1"); do
    "$detcd" --name "m$i" --data-dir "m$i" --initial-cluster "$cluster" --log-level error --quota-backend-bytes 1000000 \
      --listen-peer-urls "http://127.0.0.1:1040$i" --initial-advertise-peer-urls "http://127.0.0.1:1040$i" \
      --listen-client-urls "http://127.0.0.1:1041$i" --advertise-client-urls "http://127.0.0.1:1041$i" \
      --snapshot-count "$((i == 2 ? 10000 : $2))" &
    pids+=($!)
  done
  for i in $(seq "$1"); do "$etcdctl" --endpoints="127.0.0.1:1041$i" --dial-timeout=30s --command-timeout=30s get a; done
}

stop() {
  kill "-$1" "${pids[@]}"
  wait "${pids[@]}" || true
  pids=()
}

# Leaves the third member with the proof that it has lost entries. It cannot repair itself while the second is frozen.
roll_back_third() {
  local command
  "$etcdctl" --endpoints=127.0.0.1:10411,127.0.0.1:10412,127.0.0.1:10413 move-leader "$(ctl member list | awk -F ', ' '$3 == "m1" { print $1 }')"
  "$etcdctl" --endpoints=127.0.0.1:10413 get a
  mapfile -d '' command <"/proc/${pids[2]}/cmdline"
  kill -KILL "${pids[2]}"
  wait "${pids[2]}" || true
  rm -r m3
  mv ../image m3
  kill -STOP "${pids[1]}"
  "${command[@]}" &
  pids[2]=$!
  timeout 10 sh -c 'until [ -e m3/member/lost-entries ] && grep -qx "format [45]" m3/member/meta; do sleep 0.1; done'
}

# record NAME SIZE SIGNAL
record() {
  local revision queries=("lease list" "alarm list" "member list") query
  mkdir "$work/$1"
  cd "$work/$1"
  start "$2" 2
  write early
  stop TERM
  [ "$2" = 1 ] || cp -a m3 ../image
  start "$2" 10000
  write late
  if head -c 1000000 /dev/zero | ctl put over-quota; then exit 1; fi
  until [ -n "$(ctl alarm list)" ]; do sleep 0.1; done
  for revision in $(seq "$(ctl get a -w fields | awk '/"Revision"/ { print $3 + 1 }')"); do
    queries+=("get a --from-key --rev $revision -w fields")
  done
  [ "$release" = b3f1ceb ] || queries+=("user get early" "user get late" "role get early" "role get late" "auth status")
  for query in "${queries[@]}"; do
    echo "\$ $query"
    # shellcheck disable=SC2086
    ctl $query 2>&1 || true
  done | grep -v '^{' >expected
  if [ "$2" = 3 ] && [[ $release == format-[45] || $release == 557aa09f ]]; then roll_back_third; fi
  stop "$3"
}

record stopped 1 TERM >/dev/null
record killed 1 KILL >/dev/null
record three 3 KILL >/dev/null
find "$work" -name '*.wal*' -exec fallocate --dig-holes {} \;
tar -C "$work" --sparse --sort=name --owner=0 --group=0 --numeric-owner -c stopped killed three | gzip -9n >"$archive"
