#!/usr/bin/env bash
# Builds the server with profile-guided optimization, and prints the path of the binary.
#
#   pgo.sh [CARGO_PROFILE]
#
# The profile defaults to `dist`. Needs an llvm-profdata of rustc's LLVM version. The training cluster listens on six ports of
# 127.0.0.1, from PGO_PORT (default 24300) on.
set -euo pipefail

fail() {
  echo "$*" >&2
  exit 1
}

[[ $# -le 1 && ${1:-} != -* ]] || { echo "usage: $0 [CARGO_PROFILE]" >&2; exit 2; }
cd "$(dirname "$0")/../.."
profile=${1:-dist} port=${PGO_PORT:-24300} target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
host=$(rustc --print host-tuple) llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
PATH=$(rustc --print sysroot)/lib/rustlib/$host/bin:$PATH
[[ $(llvm-profdata --version 2>&1) == *"version $llvm."* ]] ||
  fail "llvm-profdata $llvm was not found; run 'rustup component add llvm-tools'"
binary=$target/pgo/$host/$profile/detcd work=$(mktemp -d) pids=()
trap 'kill "${pids[@]}" 2>/dev/null || true; wait; rm -rf "$work"' EXIT

# build RUSTC_FLAG: --target keeps the flag from build scripts and macros.
build() {
  RUSTFLAGS="${RUSTFLAGS:-} $1" cargo build --profile "$profile" --locked -p detcd --bin detcd --target "$host" --target-dir "$target/pgo"
}

start_cluster() {
  local n url cluster="" deadline=$((SECONDS + 120))
  for n in 0 1 2; do cluster+=,m$n=https://127.0.0.1:$((port + 3 + n)); done
  for n in 0 1 2; do
    url=http://127.0.0.1:$((port + n))
    # ETCD_* variables must not join it to a real cluster.
    env -i "LLVM_PROFILE_FILE=$work/$n.profraw" "$binary" --name "m$n" --data-dir "$work/$n" --initial-cluster "${cluster#,}" \
      --{listen,advertise}-client-urls="$url" --{listen,initial-advertise}-peer-urls="https://127.0.0.1:$((port + 3 + n))" \
      --peer-auto-tls --election-timeout 5000 --auto-compaction-retention 20s >"$work/$n.log" 2>&1 &
    pids+=($!)
  done
  for n in 0 1 2; do
    until grep -qs "ready to serve client requests" "$work/$n.log"; do
      if [ "$SECONDS" -ge "$deadline" ] || ! kill -0 "${pids[n]}" 2>/dev/null; then
        fail "training member m$n did not start: $(tail -n 5 "$work/$n.log")"
      fi
      sleep 0.2
    done
  done
}

load() {
  "$target/debug/examples/load" --endpoints "http://127.0.0.1:$port,http://127.0.0.1:$((port + 1)),http://127.0.0.1:$((port + 2))" "$@" >&2
}

cargo build --locked -p detcd --example load
build -Cprofile-generate
start_cluster
load --keys 20000 --clients 256 --connections 32 fill put get sget txn list count watch keepalive
load --keys 2000 --value-size 8192 put get txn
load --keys 2000 --clients 1 --connections 1 put get
# A process writes its counters when it exits.
kill "${pids[@]}"
wait
pids=()
llvm-profdata merge -o "$work/detcd.profdata" "$work"/{0,1,2}.profraw
build "-Cprofile-use=$work/detcd.profdata"
server/dist/smoke_test.sh "$binary" >&2
echo "$binary"
