#!/usr/bin/env bash
# Starts detcd in the ways that etcd is commonly started:
#
# - with the command line and probes of kubeadm's current and earlier manifests;
# - as three members configured by files of ETCD_* variables, like Debian's /etc/default/etcd;
# - with server-only TLS on IPv4, IPv6 and a unix socket.
#
#   run.sh ETCDCTL DETCD [PORT]
#
# ETCDCTL is etcdctl 3.7. Ports PORT (14790) to PORT + 5 are used, on 127.0.0.1 to 127.0.0.4 and ::1.
set -u

[ $# -ge 2 ] || { echo "usage: $0 ETCDCTL DETCD [PORT]" >&2; exit 2; }
etcdctl=$1 detcd=$2 port=${3:-14790}
source "$(dirname "$0")/../lib.sh"
require_programs "$etcdctl" "$detcd"
pki=$scratch/pki/etcd

stop_all() {
    local id
    for id in "${!pids[@]}"; do
        stop_secs=10 stop "$id" || not_ok "SIGTERM stops $id" "an exit within ten seconds" "a running process"
    done
}
ctl() { timeout 10 "$etcdctl" "$@" 2>&1; }
ask() { curl -sS --max-time 10 "$@" 2>&1; }

# serves ID..
serves() {
    local id
    for id; do
        await_ready "$id" || { not_ok "$id serves" "a ready member" "the log above"; return 1; }
    done
}

# kubeadm's names and addresses, and `socket`, because etcdctl uses a unix socket's file name as the server name.
names=DNS:localhost,DNS:node,DNS:socket,IP:127.0.0.1,IP:127.0.0.2,IP:::1
make_ca "$pki"
make_certificate "$pki" server "$names" serverAuth,clientAuth rsa:2048
make_certificate "$pki" peer "$names" serverAuth,clientAuth rsa:2048
make_certificate "$pki" healthcheck-client "$names" clientAuth rsa:2048

# kubeadm_starts ID FLAG FLAG: the manifest's command in its original order. The two flags differ between kubeadm releases.
# The node is 127.0.0.2, so that the two client URLs differ.
kubeadm_starts() {
    launch "$1" "$detcd" \
        --advertise-client-urls="https://127.0.0.2:$port" \
        --cert-file="$pki/server.crt" \
        --client-cert-auth=true \
        --data-dir="$scratch/etcd" \
        "$2" \
        --initial-advertise-peer-urls="https://127.0.0.2:$((port + 1))" \
        --initial-cluster="node=https://127.0.0.2:$((port + 1))" \
        --key-file="$pki/server.key" \
        --listen-client-urls="https://127.0.0.1:$port,https://127.0.0.2:$port" \
        --listen-metrics-urls="http://127.0.0.1:$((port + 2))" \
        --listen-peer-urls="https://127.0.0.2:$((port + 1))" \
        --name=node \
        --peer-cert-file="$pki/peer.crt" \
        --peer-client-cert-auth=true \
        --peer-key-file="$pki/peer.key" \
        --peer-trusted-ca-file="$pki/ca.crt" \
        --snapshot-count=10000 \
        --trusted-ca-file="$pki/ca.crt" \
        "$3"
    serves "$1"
}
kubernetes() {
    ctl --cacert="$pki/ca.crt" --cert="$pki/healthcheck-client.crt" --key="$pki/healthcheck-client.key" --endpoints="https://$1:$port" "${@:2}"
}

if kubeadm_starts kubeadm --feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s; then
    for probe in livez readyz; do
        is "kubeadm: /$probe on the metrics' URL" "ok 200" "$(ask -w ' %{http_code}' "http://127.0.0.1:$((port + 2))/$probe" | tr -d '\n')"
    done
    is "kubeadm: a put by the node's address" OK "$(kubernetes 127.0.0.2 put /registry/a 1)"
    is "kubeadm: a get by the loopback's" 1 "$(kubernetes 127.0.0.1 get /registry/a --print-value-only)"
fi
stop_all
# Earlier manifests have other probes. The data directory is the same.
if kubeadm_starts older --experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s; then
    for probe in "health?exclude=NOSPACE&serializable=true" "health?serializable=false"; do
        is "kubeadm of before: /$probe" '{"health":"true","reason":""}' "$(ask "http://127.0.0.1:$((port + 2))/$probe")"
    done
    is "kubeadm of before: a get" 1 "$(kubernetes 127.0.0.1 get /registry/a --print-value-only)"
fi
stop_all

# with_settings FILE: systemd parses these files as a shell does.
with_settings() {
    set -a
    # shellcheck source=/dev/null
    . "$1"
    exec "$detcd"
}

# Each loopback address stands for a machine.
cluster="" endpoints=""
for n in 1 2 3; do
    cluster+="${cluster:+,}etcd$n=http://127.0.0.$((n + 1)):$((port + 3))"
    endpoints+="${endpoints:+,}http://127.0.0.$((n + 1)):$((port + 4))"
done
for n in 1 2 3; do
    address=127.0.0.$((n + 1))
    cat >"$scratch/default$n" <<END
## etcd(1) daemon options
## See "/usr/share/doc/etcd-server/op-guide/configuration.md.gz"

### Member flags
ETCD_NAME="etcd$n"
ETCD_DATA_DIR="$scratch/etcd$n"
ETCD_LISTEN_PEER_URLS="http://$address:$((port + 3))"
ETCD_LISTEN_CLIENT_URLS="http://$address:$((port + 4))"
# ETCD_MAX_SNAPSHOTS="5"

### Clustering flags
ETCD_INITIAL_ADVERTISE_PEER_URLS='http://$address:$((port + 3))'
ETCD_INITIAL_CLUSTER="$cluster"
ETCD_INITIAL_CLUSTER_STATE="new"
ETCD_INITIAL_CLUSTER_TOKEN="etcd-cluster"
ETCD_ADVERTISE_CLIENT_URLS="http://$address:$((port + 4))"
ETCD_ENABLE_V2="true"
ETCD_HEARTBEAT_INTERVAL=100
END
    launch "etcd$n" with_settings "$scratch/default$n"
done
if serves etcd1 etcd2 etcd3; then
    is "variables: a put" OK "$(ctl --endpoints="$endpoints" put a 1)"
    for endpoint in ${endpoints//,/ }; do is "variables: $endpoint has it" 1 "$(ctl --endpoints="$endpoint" get a --print-value-only)"; done
    is "variables: members" "etcd1 etcd2 etcd3" "$(ctl --endpoints="$endpoints" member list | cut -d ' ' -f 3 | tr -d , | sort | xargs)"
fi
stop_all

# Server-only TLS: clients verify the server and have no certificate.
urls="https://127.0.0.1:$((port + 5))" socket="$scratch/socket"
# Some containers have no IPv6.
if grep -qs ' lo$' /proc/net/if_inet6; then urls+=",https://[::1]:$((port + 5))"; else skip_part "the IPv6 listener: no IPv6 on the loopback interface"; fi
urls+=",unixs://$socket"
launch tls "$detcd" --data-dir="$scratch/tls" --cert-file="$pki/server.crt" --key-file="$pki/server.key" --listen-client-urls="$urls" \
    --advertise-client-urls="https://127.0.0.1:$((port + 5))" --listen-peer-urls="http://127.0.0.1:$((port + 1))" \
    --initial-advertise-peer-urls="http://127.0.0.1:$((port + 1))" --initial-cluster="default=http://127.0.0.1:$((port + 1))"
if serves tls; then
    for url in ${urls//,/ }; do
        is "the server's TLS alone: a put by ${url%%"$scratch"*}" OK "$(ctl --cacert="$pki/ca.crt" --endpoints="$url" put a 1)"
    done
    is "the unix socket over HTTP" '{"health":"true","reason":""}' "$(ask --cacert "$pki/ca.crt" --unix-socket "$socket" https://localhost/health)"
fi
stop_all

report
