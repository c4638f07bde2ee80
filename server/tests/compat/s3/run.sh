#!/usr/bin/env bash
# Runs a command with DETCD_TEST_S3 and the AWS variables set for a SeaweedFS server on loopback. `weed` must be in PATH.
#
#   run.sh FIRST_PORT COMMAND..
#
# The endpoint and credentials are explicit, so the S3 client never looks for a metadata service.
set -euo pipefail
source "$(dirname "$0")/../lib.sh"
port=$1
shift
for name in "${!AWS_@}"; do unset "$name"; done
export AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test-secret AWS_REGION=us-east-1
export AWS_ENDPOINT_URL=http://127.0.0.1:$((port + 3)) DETCD_TEST_S3=s3://backups NO_PROXY=127.0.0.1

mkdir "$scratch/weed"
launch weed weed server -dir="$scratch/weed" -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=1024 \
  -volume.max=64 -volume.minFreeSpace=100MiB -master.port="$port" -volume.port=$((port + 1)) -filer.port=$((port + 2)) \
  -s3 -s3.port=$((port + 3)) -s3.port.iceberg=0

put() {
  curl -fs --max-time 10 -X PUT --aws-sigv4 aws:amz:us-east-1:s3 --user test:test-secret \
    -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:2}" "$AWS_ENDPOINT_URL/$1" >/dev/null
}
for ((tries = 0; ; tries++)); do
  put backups || true
  put backups/ready --data ready && break
  [ $tries -lt 180 ] || { tail -n 20 "$scratch/weed.log"; echo "SeaweedFS did not start" >&2; exit 1; }
  sleep 0.5
done
"$@"
