#!/usr/bin/env bash
# Starts a member with default settings, and runs the README's first client commands as they are written.
#
#   run.sh DETCD [README]
#
# The commands may name target/debug/detcd or target/release/detcd. Ports 2379 and 2380 must be free.
set -euo pipefail

[ $# -ge 1 ] || { echo "usage: $0 DETCD [README]" >&2; exit 2; }
detcd=$(realpath "$1") readme=$(realpath "${2:-$(dirname "$0")/../../../../README.md}")
source "$(dirname "$0")/../lib.sh"
cd "$scratch"

for profile in debug release; do
  mkdir -p "target/$profile"
  ln -s "$detcd" "target/$profile/detcd"
done
launch member "$detcd"
await_ready member

# The block is found by its content, so that the text around it can change.
awk '/^```/ { if (block ~ /put greeting/) { printf "%s", block; exit } block = ""; next } { block = block $0 "\n" }' "$readme" >commands
# The block ends with a watch in the background.
echo 'kill $!' >>commands
is "the output of the commands" $'OK\ngreeting\nhello' "$(bash -O expand_aliases commands)"
report
