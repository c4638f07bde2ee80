#!/usr/bin/env bash
# etcd's own tests, those of its release 3.7.1, with detcd in etcd's place: `common`, what every etcd does, and `e2e`, what its
# processes do. They are a dependency of the Go module in ../go.
#
#   run.sh DETCD BINARIES SUITE [FLAG OF GO'S TESTS..]
#
# BINARIES is a directory with etcdctl and etcdutl (see ../go). What cannot be asked of detcd is in `not-asked`, with the reason.
# `E2E_TEST_MINIMAL=true` leaves out half of the clusters that each test is run on. Ports from 20000 on are used: two at a time
# need a network each, as from `unshare -n`. The exit code is 1 if any test failed.
set -euo pipefail

[ $# -ge 3 ] || { echo "usage: $0 DETCD BINARIES common|e2e [FLAG..]" >&2; exit 2; }
detcd=$(realpath "$1") binaries=$(realpath "$2") suite=$3
shift 3
here=$(cd "$(dirname "$0")" && pwd)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

module=go.etcd.io/etcd/tests/v3
go -C "$here/../go" test -c -tags e2e -o "$scratch/suite.test" "$module/$suite"

# The tests read certificates from ../fixtures, and may write to their working directory, which must not be the module cache.
mkdir -p "$scratch/tests/$suite"
cd "$scratch/tests"
ln -s "$(go -C "$here/../go" list -m -f '{{.Dir}}' "$module")/fixtures" fixtures
mkdir ../bin
ln -s "$detcd" ../bin/etcd
ln -s "$binaries/etcdctl" "$binaries/etcdutl" ../bin/
# Each part of a name as a pattern of its own, as Go's tests want it.
not_asked=$(sed -n 's/^\(Test[A-Z][A-Za-z0-9_/]*\) .*/^\1$/p' "$here/not-asked" | sed 's#/#$/^#' | paste -sd '|')
cd "$suite"
code=0
../../suite.test -bin-dir "$scratch/bin" -test.v -test.timeout 40m -test.skip "$not_asked" "$@" >../../log 2>&1 || code=$?
grep -E '^ *--- FAIL|^panic: ' ../../log || true
# What led to the first of them: all that was logged until then is in it.
if [ "$code" != 0 ]; then sed '/^--- FAIL/q' ../../log | tail -n 60 | cut -c 1-400; fi
printf '%s: %s passed, %s failed\n' "$suite" "$(grep -c '^--- PASS' ../../log)" "$(grep -c '^--- FAIL' ../../log || true)"
exit "$code"
