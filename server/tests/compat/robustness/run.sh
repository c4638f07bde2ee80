#!/usr/bin/env bash
# Runs etcd's robustness scenarios (../go/robustness) against detcd, or against etcd as the control.
#
#   run.sh SERVER BINARIES [GO_TEST_FLAG..]
#
# `-test.run /NAME` selects scenarios: {EtcdHighTraffic,EtcdTrafficDeleteLeases,Kubernetes{High,Low}Traffic}-ClusterOfSize{1,3} and
# Issue{13766,15220,15271,20221}. `-failpoint` is kill, blackhole, snapshot, delay, drop or replace.
#
# BINARIES has robustness.test, and gets the reports of failed runs. For detcd, EXPORTER names the differential program; the
# default is that of a debug build. Ports from 20000 on are used. The traffic has a minimum rate, so the machine must be quiet.
set -euo pipefail

[ $# -ge 2 ] || { echo "usage: $0 SERVER BINARIES [FLAG..]" >&2; exit 2; }
server=$(realpath -e "$1")
version=$("$server" --version)
binaries=$(realpath "$2") here=$(realpath "$(dirname "$0")") exporter=
shift 2
if [[ $version = *detcd* ]]; then exporter=$(realpath -e "${EXPORTER:-$binaries/../debug/differential}"); fi
source "$here/../lib.sh"

# The suite reads certificates from ../fixtures.
mkdir -p "$scratch/bin" "$scratch/tests/robustness" "$binaries/robustness"
ln -s "$(go -C "$here/../go" list -m -f '{{.Dir}}' go.etcd.io/etcd/tests/v3)/fixtures" "$scratch/tests/"
ln -s "$server" "$scratch/bin/etcd"
cd "$scratch/tests/robustness"
log=$binaries/robustness/log code=0
"$binaries/robustness.test" -bin-dir "$scratch/bin" -exporter "$exporter" -reports "$binaries/robustness" -test.v -test.timeout 3h "$@" 2>&1 |
  tee "$log" | grep --line-buffered -oE 'RUN +TestScenarios/.*|validated: .*' || code=$?
passed=$(grep -c -- '--- PASS: TestScenarios/' "$log" || true)
if [ "$code" != 0 ]; then
  awk '/ replay: / { replay = $0 } /Error: |Requiring|failpoint does not|^panic: / { print replay; lines = 4 } lines-- > 0' "$log" |
    sed "s#SERVER BINARIES#$server $binaries#" | cut -c 1-400
  grep -q 'RUN  *TestScenarios/' "$log" || { echo "no scenario ran:"; head -n 5 "$log" | cut -c 1-300; }
  echo "the whole output is in $log"
fi
echo "robustness: $passed passed, $(grep -c -- '--- FAIL: TestScenarios/' "$log") failed"
[ "$code" = 0 ] && [ "$passed" -gt 0 ]
