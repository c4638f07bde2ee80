#!/usr/bin/env bash
# Builds the Debian packages twice from one binary, and checks that the results are identical. Leaves one set in DIR.
#
#   build.sh DETCD DIR
set -euo pipefail

[ $# = 2 ] || { echo "usage: $0 DETCD DIR" >&2; exit 2; }
deb=$(dirname "$0")/../../../dist/deb.sh
source "$(dirname "$0")/../lib.sh"

# Compression would take longer than the rest of the test.
export DPKG_DEB_COMPRESSOR_TYPE=none
"$deb" "$1" "$2" &
"$deb" "$1" "$scratch/again"
wait $!
diff -r "$2" "$scratch/again"
