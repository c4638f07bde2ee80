#!/usr/bin/env bash
# Checks the systemd units with systemd-analyze.
set -euo pipefail
source "$(dirname "$0")/../lib.sh"

for unit in detcd.service detcd-backup.service; do
  # systemd-analyze requires the unit's program to exist.
  sed "s#/usr/bin/detcd#$(type -P true)#" "$(dirname "$0")/../../../dist/$unit" >"$scratch/$unit"
  systemd-analyze verify "$scratch/$unit"
done
