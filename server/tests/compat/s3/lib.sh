# shellcheck shell=bash
# The settings and the bucket of an S3 server on loopback.
source "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"

# use_endpoint PORT: the endpoint and credentials are explicit, so the S3 client never looks for a metadata service.
use_endpoint() {
  local name
  for name in "${!AWS_@}"; do unset "$name"; done
  export AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test-secret AWS_REGION=us-east-1
  export AWS_ENDPOINT_URL=http://127.0.0.1:$1 DETCD_TEST_S3=s3://backups NO_PROXY=127.0.0.1
}

put() {
  curl -fs --max-time 10 -X PUT --aws-sigv4 aws:amz:us-east-1:s3 --user test:test-secret \
    -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:2}" "$AWS_ENDPOINT_URL/$1" >/dev/null
}

# create_bucket ID: waits until the server that was launched with this ID stores an object.
create_bucket() {
  local tries
  for ((tries = 0; ; tries++)); do
    put backups || true
    put backups/ready --data ready && break
    [ $tries -lt 180 ] || { tail -n 20 "$scratch/$1.log"; echo "$1 did not start" >&2; exit 1; }
    sleep 0.5
  done
}
