#!/usr/bin/env bash
# Executes the code blocks that follow a `<!-- runbook: NAME -->` comment in the README and the manual, with auth enabled.
# It covers those that need another cluster than the one of ../drill. Only hosts and temporary paths are replaced.
#
#   run.sh BINARIES DETCD
#
# Blocks run without `set -e`, as when they are pasted. failing.sh checks what each does after a step has failed.
#
# BINARIES has etcd, etcdctl and etcdutl (see ../go).
set -Eeuo pipefail
root=$(realpath "$(dirname "$0")/../../../..") work=$(mktemp -d)
mkdir -p "$work"/{bin,target/debug,target/release}
ln -s "$(realpath "$1")"/{etcd,etcdctl,etcdutl} "$work/bin"
for dir in bin target/debug target/release; do ln -s "$(realpath "$2")" "$work/$dir/detcd"; done
export PATH=$work/bin:$PATH
cd "$work"
exec 3>&1 >runbook.log 2>&1
trap 'cat "$work"/*.pid 2>/dev/null | xargs -r kill -KILL 2>/dev/null || true; rm -rf "$work"' EXIT
trap '{ echo "FAILED in line $LINENO: $BASH_COMMAND"; tail -n 8 "$work"/*.log | cut -c 1-400; } >&3' ERR

block() {
  echo "$1" >>executed
  cat "$root/README.md" "$root"/docs/*.md | sed -n "/<!-- runbook: $1 -->/,/^ *\`\`\`\$/p" | sed '1,2d; $d' |
    sed "s#10\.0\.#127.45.#g; s#/tmp/#$work/#g" | grep .
}
run() {
  local commands
  commands=$(block "$1")
  # In a condition, bash ignores `set -e`.
  eval "$commands" || return
}
# background PID_NAME BLOCK: the block's last command keeps running.
background() {
  local commands
  commands=$(block "$2" | sed -e ':join; /\\$/ { N; s/\\\n//; b join }' | sed '$s/^ */exec /')
  bash -c "$commands" >"$1.log" 2>&1 &
  echo $! >"$1.pid"
}
stop() {
  local pid
  pid=$(cat "$1.pid")
  kill "${2:--TERM}" "$pid"
  wait "$pid" || true
  rm "$1.pid"
}
eventually() {
  for _ in $(seq 120); do
    if "$@"; then return; fi
    sleep 0.5
  done
  return 1
}
# member N [SUBNET]
member() { export NAME=m$1 HOST=127.45.${2:-1}.$1 DATA_DIR=$work/data-${2:-1}-$1; }
is_ready() { grep -q "ready to serve client requests" "$1.log"; }
# serves ENDPOINTS COUNT
serves() {
  [ "$(etcdctl --endpoints="$1" get greeting --print-value-only)" = hello ] &&
    [ "$(etcdctl --endpoints="$1" member list | grep -c ', started,')" = "$2" ]
}

readme() {
  detcd --data-dir first >first.log 2>&1 &
  echo $! >first.pid
  eventually is_ready first
  # shellcheck disable=SC2317
  cargo() { :; }
  run three-members
  jobs -p >first.pid
  [ "$(detcd ctl --endpoints 127.0.0.1:12379 member list | wc -l)" = 3 ]
  xargs kill <first.pid
  wait
}

# as DIR COMMAND..: runs etcdctl with the client certificate in DIR.
as() { ETCDCTL_CERT=$1/client.crt ETCDCTL_KEY=$1/client.key etcdctl "${@:2}"; }

# doctor_says STATUS PATTERN
doctor_says() {
  local status=0
  detcd doctor --interval 1s >doctor.log 2>&1 || status=$?
  [ $status = "$1" ] && grep "$2" doctor.log
}

# with_wrong_file FILE REPLACEMENT CHECK
with_wrong_file() {
  cp "$1" original
  cp "$2" "$1"
  eventually doctor_says 2 "CRITICAL $3"
  cp original "$1"
}

secure() {
  local app=detcd-cluster/clients/app
  run secure-init
  run secure-start
  jobs -rp >secure.pid
  run secure-auth
  run secure-application
  as $app put /app/a 1
  if as $app get /other; then false; fi
  background archiver secure-backup
  # Other suites share the machine, so the health checks can have findings for a while.
  eventually run secure-doctor
  cp -r $app old-app
  # The doctor's certificate checks need a retired CA.
  for step in cert-renew ca-add ca-renew ca-retire; do
    as old-app get /app/a
    run $step
    sleep 2
    etcdctl endpoint health
    as $app put /app/a "$step"
  done
  if as old-app --command-timeout 1s get /app/a; then false; fi
  ETCDCTL_CERT=old-app/client.crt ETCDCTL_KEY=old-app/client.key eventually doctor_says 3 'requires a client certificate'
  with_wrong_file detcd-cluster/members/{m1,m2}/peer.crt tls_files
  with_wrong_file detcd-cluster/{members/m3,ca/1}/peer-ca.crt peer_trust
  detcd cert renew root --days 2
  eventually doctor_says 2 'CRITICAL certificate_expiry'
  stop archiver
  # Only new peer connections use the new certificates.
  xargs kill <secure.pid
  wait
  run secure-start
  jobs -rp >secure.pid
  eventually as $app put /app/a 2
  xargs kill <secure.pid
  wait
  unset ETCDCTL_{ENDPOINTS,CACERT,CERT,KEY}
  rm -r archive secure.pid
}

# migration RESTORE START SUBNET
migration() {
  run migration-backup
  etcdctl --endpoints="$OLD" put "after-backup-$3" 1
  for n in 1 2 3; do member "$n" "$3" && run "$1"; done
  background migrate migration-follow
  for n in 1 2 3; do member "$n" "$3" && background "$NAME-$3" "$2"; done
  eventually grep -q "the target is at" migrate.log
  kill -TERM "$(cat migrate.pid)"
  wait "$(cat migrate.pid)"
  run migration-verify
  eventually serves "$NEW" 3
}

there_and_back() {
  run migration-variables
  export OLD NEW CLUSTER
  etcd --data-dir etcd --listen-peer-urls http://127.45.0.1:2380 --listen-client-urls "$OLD" --advertise-client-urls "$OLD" \
    --bcrypt-cost 4 >etcd.log 2>&1 &
  echo $! >etcd.pid
  eventually etcdctl --endpoints="$OLD" put greeting hello
  etcdctl --endpoints="$OLD" user add root:secret
  etcdctl --endpoints="$OLD" auth enable
  export ETCDCTL_USER=root:secret DETCD_FROM_USER=root:secret DETCD_TO_USER=root:secret
  migration migration-restore migration-start 1
  stop etcd
  OLD=${NEW%%,*} NEW=${NEW//45.1./45.2.} CLUSTER=${CLUSTER//45.1./45.2.}
  migration rollback-restore rollback-start 2
  for name in m{1,2,3}-{1,2}; do stop "$name" -KILL; done
  unset DETCD_{FROM,TO}_USER
}

trial() {
  for n in 1 2 3; do member "$n" && background "$NAME" migration-start; done
  eventually serves "$HOST:2379" 3
  ETCDCTL_ENDPOINTS=$HOST:2379 run backup
  background trial trial-start
  eventually serves 127.0.0.1:12379 1
  stop trial
}

on_call() {
  export ETCDCTL_ENDPOINTS=http://127.45.1.1:2379,http://127.45.1.2:2379,http://127.45.1.3:2379
  run archive-variables
  export ARCHIVE=$work/archive REVISION PLAN PREVIEW TIME
  background archiver archive-start
  eventually run archive-list
  for name in a b; do etcdctl put "/app/config/$name" "$name"; done
  run du | grep '^/app/ *2 '
  run top | grep 'Total on 3 members'
  etcdctl del --prefix /app/
  REVISION=$(($(run history | awk '$2 == "DELETE" { print $1; exit }') - 1))
  read -r PLAN PREVIEW < <(run revert-preview | sed -n 's/.*--plan \([^ ]*\) .*--confirm /\1 /p')
  run revert-confirm | grep '2 to create: reverted'
  [ "$(etcdctl get /app/config/b --print-value-only)" = b ]
  sleep 2
  TIME=$(date)
  etcdctl del greeting
  etcdctl del /app/config/a
  run revert-time | grep '1 to create: planned'
  stop archiver
  eval "$(run revert-archive | tail -n 1)" | grep '1 to create: reverted'
  run archive-verify
  run archive-export
  [ "$(etcdutl snapshot status before.db -w fields | sed -n 's/"Revision" : //p')" = "$REVISION" ]
  unset ETCDCTL_ENDPOINTS
}

witness() {
  for n in 1 2 3; do stop "m$n" -KILL; done
  unset ETCDCTL_USER
  for n in 1 2 3; do member "$n" 3 && background "$NAME" witness-start; done
  eventually is_ready m3
  eventually run witness-status
  etcdctl put greeting hello

  member 2 3 && stop m2 -KILL && rm -r "$DATA_DIR"
  detcd ctl member replace m2 >replace.log 2>&1 &
  echo $! >replace.pid
  eventually grep -q "Start the member" replace.log
  ETCDCTL_ENDPOINTS=127.45.3.1:2379 etcdctl endpoint status 2>&1 | grep degraded
  background m2 witness-start
  wait "$(cat replace.pid)"

  eventually etcdctl member remove "$(etcdctl member list | grep -o '^eeeeeeeeee[^,]*')"
  wait "$(cat m3.pid)"
  member 3 3 && rm -r "$DATA_DIR"
  eventually run witness-add
  background m3 witness-start
  eventually is_ready m3
  stop m1 -KILL
  unset ETCDCTL_ENDPOINTS
  eventually serves 127.45.3.2:2379 3
}

"$root/server/tests/compat/runbooks/failing.sh" >&3 2>&3
for runbook in readme secure there_and_back trial on_call witness; do
  "$runbook"
  echo "ok $runbook" >&3
done
# A marked block that nothing executes is an error. The drills verify their own lists.
cat "$root"/server/tests/compat/drill/{,cutover-}blocks >>executed
cat "$root/README.md" "$root"/docs/*.md | sed -n 's/.*<!-- runbook: \(.*\) -->/\1/p' | sort | diff - <(sort -u executed)
