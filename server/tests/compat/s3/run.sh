#!/usr/bin/env bash
# Runs a command with DETCD_TEST_S3 and the AWS variables set for a SeaweedFS server on loopback. `weed` must be in PATH.
#
#   run.sh FIRST_PORT COMMAND..
set -euo pipefail
# shellcheck source=server/tests/compat/s3/lib.sh
source "$(dirname "$0")/lib.sh"
port=$1
shift
use_endpoint $((port + 3))

mkdir "$scratch/weed"
launch weed weed server -dir="$scratch/weed" -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=1024 \
  -volume.max=64 -volume.minFreeSpace=100MiB -master.port="$port" -volume.port=$((port + 1)) -filer.port=$((port + 2)) \
  -s3 -s3.port=$((port + 3)) -s3.port.iceberg=0

create_bucket weed
"$@"
