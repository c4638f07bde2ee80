#!/usr/bin/env bash
# Checks that a binary serves requests, with and without TLS, and keeps its data across SIGTERM and SIGKILL.
#
#   smoke_test.sh [EMULATOR [ARGUMENT..]] BINARY
#
# The member runs in a temporary directory and listens on 127.0.0.1 only.
set -euo pipefail

[ $# -gt 0 ] || { echo "usage: $0 [EMULATOR [ARGUMENT..]] BINARY" >&2; exit 2; }
# ETCD_* and ETCDCTL_* variables must not redirect the test to a real cluster.
detcd=(env -i "PATH=$PATH" "$@")
work=$(mktemp -d)
pid=""

clean_up() {
  local status=$?
  [ -z "$pid" ] || stop KILL || true
  [ "$status" = 0 ] || tail -n 20 "$work/log" >&2
  rm -rf "$work"
}
trap clean_up EXIT

fail() {
  echo "smoke test failed: $*" >&2
  exit 1
}

# Returns 1 if the member exits before it is ready.
start() {
  local clients=http://127.0.0.1:$port,https://127.0.0.1:$((port + 1)) deadline=$((SECONDS + 120))
  : >"$work/log"
  "${detcd[@]}" --data-dir "$work/data" --auto-tls --snapshot-count 2 --listen-peer-urls "http://127.0.0.1:$((port + 2))" \
    --listen-client-urls "$clients" --advertise-client-urls "$clients" >>"$work/log" 2>&1 &
  pid=$!
  until grep -q "ready to serve client requests" "$work/log"; do
    kill -0 "$pid" 2>/dev/null || { pid=""; return 1; }
    [ "$SECONDS" -lt "$deadline" ] || fail "the member did not become ready"
    sleep 0.1
  done
}

# stop SIGNAL: returns the member's exit status.
stop() {
  local stopped=$pid
  pid=""
  kill "-$1" "$stopped"
  wait "$stopped" 2>/dev/null
}

ctl() { "${detcd[@]}" ctl --dial-timeout 60s --command-timeout 60s "$@"; }
plain() { ctl --endpoints "http://127.0.0.1:$port" "$@"; }
secure() { ctl --endpoints "https://127.0.0.1:$((port + 1))" --insecure-skip-tls-verify "$@"; }

# expect KEY VALUE
expect() { [ "$(plain get "$1" --print-value-only)" = "$2" ] || fail "wrong value for the key '$1'"; }

for _ in 1 2 3 4 5; do
  # Above the ports of the Rust tests, and below the ephemeral range.
  port=$((31000 + RANDOM % 1700))
  start && break
  grep -q "Address already in use" "$work/log" || break
done
[ -n "$pid" ] || fail "the member did not start"

# Longer than several 64 KiB pages.
large=$(seq -s , 50000)
plain put small hello >/dev/null
printf %s "$large" | secure put large >/dev/null
expect small hello
expect large "$large"

stop TERM || fail "exit status $? after SIGTERM"
start || fail "the member did not start after SIGTERM"
expect small hello
plain put small again >/dev/null

stop KILL || true
start || fail "the member did not start after SIGKILL"
expect small again
expect large "$large"
stop TERM || fail "exit status $? after SIGTERM"
echo "smoke test passed"
