#!/usr/bin/env bash
# Runs ../go/alike against a detcd cluster and an etcd cluster. Both are new, so that revisions and counts can be compared too.
#
#   run.sh BINARIES DETCD SIZE PORT
#
# BINARIES is a directory with alike and peer (see ../go). SIZE is 1, or 3 to compare what members report about each other.
# detcd uses ports from PORT on, and etcd from PORT + 100 on.
set -euo pipefail

[ $# = 4 ] || { echo "usage: $0 BINARIES DETCD SIZE PORT" >&2; exit 2; }
source "$(dirname "$0")/../lib.sh"

start_cluster detcd "$2" "$3" "$4"
detcd_endpoints=$endpoints
start_cluster etcd "$1/peer" "$3" $(($4 + 100))
"$1/alike" "$detcd_endpoints" "$endpoints"
