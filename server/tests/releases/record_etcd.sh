#!/usr/bin/env bash
# Records etcd-3.5.tar.gz: two directories of a stopped etcd 3.5, whose WALs end with entries of the v2 API.
# Usage: record_etcd.sh ETCD, where ETCD is a binary of etcd 3.5.
set -euo pipefail
etcd=$(realpath "$1") url=http://127.0.0.1:10411
archive=$(realpath "$(dirname "$0")")/etcd-3.5.tar.gz
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill -9; rm -rf "$work"' EXIT
cd "$work"

request() { curl -fsS -o /dev/null "$url/$1" "${@:2}"; }

start() {
  "$etcd" --data-dir "$1" --enable-v2 --listen-client-urls "$url" --advertise-client-urls "$url" \
    --listen-peer-urls http://127.0.0.1:10401 2>log &
  until request health 2>/dev/null; do sleep 0.2; done
}

stop() {
  kill "$!"
  wait || true
}

# Each start publishes the member's attributes through the v2 API.
start restarted
request v3/kv/put -d '{"key":"aw==","value":"djM="}'
stop
start restarted
stop

cp -a restarted v2-keys
start v2-keys
request v2/keys/k -X PUT -d value=v2
request v2/keys/queue -X POST -d value=v2
request 'v2/keys/k?quorum=true'
request v2/keys/k -X DELETE
stop

find . -name '*.wal' -exec fallocate --dig-holes {} \;
tar --sparse --sort=name --owner=0 --group=0 --numeric-owner -c restarted v2-keys | gzip -9n >"$archive"
