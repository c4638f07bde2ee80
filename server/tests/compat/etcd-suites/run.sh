#!/usr/bin/env bash
# Runs one of etcd's test suites, `common` or `e2e`, with detcd in place of etcd. The suites are a dependency of ../go.
#
#   run.sh DETCD BINARIES SUITE [GO_TEST_FLAG..]
#
# BINARIES is a directory with etcdctl and etcdutl (see ../go). `not-asked` lists the tests that do not apply to detcd.
# E2E_TEST_MINIMAL=true halves the cluster configurations of each test. Ports from 20000 on are used, so concurrent runs need a
# network namespace each.
set -euo pipefail

[ $# -ge 3 ] || { echo "usage: $0 DETCD BINARIES common|e2e [FLAG..]" >&2; exit 2; }
detcd=$(realpath "$1") binaries=$(realpath "$2") suite=$3
shift 3
here=$(cd "$(dirname "$0")" && pwd)
source "$(dirname "$0")/../lib.sh"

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
# etcd's tests skip themselves if they need something that is missing, such as failpoints or an earlier release.
skipped=$(sed -n 's/^ *--- SKIP: \([^ /]*\).*/\1/p' ../../log | sort -u | xargs)
[ -z "$skipped" ] || skip_part "etcd's tests that skipped some or all of their cases: $skipped"
exit "$code"
