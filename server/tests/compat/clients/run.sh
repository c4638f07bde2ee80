#!/usr/bin/env bash
# Runs etcd's clients against a new cluster: etcdctl 3.7 and 3.4, Go's clientv3, the etcd-client crate, and detcd's examples.
#
#   run.sh BINARIES DETCD ETCD_CLIENT_TEST SIZE PORT
#
# BINARIES is a directory with etcdctl and clients.test (see ../go). The etcdctl in PATH is that of etcd 3.4. ETCD_CLIENT_TEST is
# the program built from ../etcd-client. The examples are in `examples` beside DETCD. Each member uses two ports, from PORT on.
set -euo pipefail

[ $# = 5 ] || { echo "usage: $0 BINARIES DETCD ETCD_CLIENT_TEST SIZE PORT" >&2; exit 2; }
binaries=$(realpath "$1") detcd=$2 etcd_client_test=$3 compat=$(dirname "$0")/..
source "$(dirname "$0")/../lib.sh"

start_cluster m "$detcd" "$4" "$5"
export DETCD_ENDPOINTS=$endpoints
echo "- etcdctl 3.7"
"$compat/etcdctl/run.sh" "$binaries/etcdctl" 3.7 "$endpoints"
echo "- etcdctl 3.4"
"$compat/etcdctl/run.sh" etcdctl 3.4 "$endpoints"
echo "- Go's clientv3"
env -C "$compat/go/clients" "$binaries/clients.test"
echo "- the etcd-client crate"
timeout 120 "$etcd_client_test"
# In a cluster of three, the last member is usually a follower.
for example in service_registry config_push lock queue election; do
  echo "- example $example"
  timeout 120 "$(dirname "$detcd")/examples/$example" "${endpoints##*,}"
done
