#!/usr/bin/env bash
# Starts three members with mTLS on both ports, checks which connections they accept, and runs the etcdctl suite over TLS.
#
#   run.sh ETCDCTL DETCD PORT
#
# ETCDCTL is etcdctl 3.7. The etcdctl in PATH is that of etcd 3.4. Six ports from PORT on are used.
set -euo pipefail

[ $# = 3 ] || { echo "usage: $0 ETCDCTL DETCD PORT" >&2; exit 2; }
etcdctl=$1 detcd=$2
source "$(dirname "$0")/../lib.sh"

# The members have an RSA key and the client an ECDSA key, to cover both.
pki=$scratch/pki
make_ca "$pki"
make_certificate "$pki" member DNS:localhost,IP:127.0.0.1 serverAuth,clientAuth rsa:2048
make_certificate "$pki" client DNS:localhost,IP:127.0.0.1 serverAuth,clientAuth ec -pkeyopt ec_paramgen_curve:P-256
client_scheme=https peer_scheme=https start_cluster m "$detcd" 3 "$3" --{,peer-}cert-file="$pki/member.crt" \
  --{,peer-}key-file="$pki/member.key" --{,peer-}client-cert-auth=true --{,peer-}trusted-ca-file="$pki/ca.crt"

url=${endpoints%%,*} identity=(--cert "$pki/client.crt" --key "$pki/client.key")
health() { curl -sS --max-time 10 --cacert "$pki/ca.crt" "${@:2}" "$1/health"; }
fails() { ! "$@" 2>/dev/null; }

for option in --http1.1 --http2 "--tls-max 1.2" --tlsv1.3; do
  read -ra options <<<"$option"
  is "curl $option is served" '{"health":"true","reason":""}' "$(health "$url" "${identity[@]}" "${options[@]}")"
done
# `ffdhe2048` makes the server ask for a second hello.
for option in -tls1_2 -tls1_3 "-tls1_3 -groups ffdhe2048:P-256"; do
  read -ra options <<<"$option"
  is "a server name with a port is served with $option" '{"health":"true","reason":""}' "$(printf 'GET /health HTTP/1.0\r\n\r\n' |
    timeout 10 openssl s_client -quiet -connect "${url#*//}" -servername "${url#*//}" -cert "$pki/client.crt" -key "$pki/client.key" \
      "${options[@]}" 2>/dev/null | tail -n 1)"
done
succeeds "curl without a certificate is rejected" fails health "$url"
succeeds "TLS 1.1 is rejected" fails health "$url" "${identity[@]}" --tls-max 1.1
succeeds "plaintext is rejected" fails health "http://${url#*//}"
succeeds "etcdctl without a certificate is rejected" \
  fails timeout 20 "$etcdctl" --endpoints "$url" --cacert "$pki/ca.crt" --command-timeout 2s get a

export ETCDCTL_CACERT=$pki/ca.crt ETCDCTL_CERT=$pki/client.crt ETCDCTL_KEY=$pki/client.key
succeeds "etcdctl 3.7" "$(dirname "$0")/../etcdctl/run.sh" "$etcdctl" 3.7 "$endpoints"
succeeds "etcdctl 3.4" "$(dirname "$0")/../etcdctl/run.sh" etcdctl 3.4 "$endpoints"
report
