#!/usr/bin/env bash
# Checks the systemd units with systemd-analyze.
set -euo pipefail
source "$(dirname "$0")/../lib.sh"

for unit in dist/detcd.service dist/detcd-backup.service cli/src/shadow/detcd-trial.service; do
  # systemd-analyze requires the unit's program to exist.
  sed -E "s#^ExecStart=[^ ]*#ExecStart=$(type -P true)#" "$(dirname "$0")/../../../$unit" >"$scratch/${unit##*/}"
  systemd-analyze verify "$scratch/${unit##*/}"
done
