#!/usr/bin/env bash
# The server is started as others start etcd, and is asked as they ask it: by kubeadm's manifest, of this year and of before, with
# its probes; three members by files of ETCD_* variables, as tutorials write them into Debian's /etc/default/etcd; and with TLS
# for the server alone, on IPv6 and on a unix socket too.
#
#   run.sh ETCDCTL DETCD [PORT]
#
# ETCDCTL is a binary of etcdctl 3.7, DETCD the server. Ports from PORT (14790) to PORT + 5 are used, on 127.0.0.1 to 127.0.0.4 and
# ::1. One line is printed per check, and `N passed, N failed` at the end; the exit code is 1 if any check failed. Nothing waits
# without a bound.
set -u

[ $# -ge 2 ] || { echo "usage: $0 ETCDCTL DETCD [PORT]" >&2; exit 2; }
etcdctl=$1 detcd=$2 port=${3:-14790}
for needed in "$etcdctl" "$detcd"; do
    [ -x "$needed" ] || { echo "$needed cannot be run" >&2; exit 2; }
done

passed=0 failed=0 pids=()
scratch=$(mktemp -d)
pki=$scratch/pki/etcd
stop() {
    local pid tries
    for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null; done
    for pid in "${pids[@]}"; do
        for ((tries = 0; tries < 100; tries++)); do kill -0 "$pid" 2>/dev/null || continue 2; sleep 0.1; done
        not_ok "SIGTERM ends it" "no process" "process $pid, after ten seconds"
        kill -KILL "$pid"
    done
    pids=()
}
finish() {
    local pid
    for pid in "${pids[@]}"; do kill -KILL "$pid" 2>/dev/null; done
    wait 2>/dev/null
    rm -rf "$scratch"
}
trap finish EXIT

ok() { passed=$((passed + 1)); echo "ok     $1"; }
not_ok() { failed=$((failed + 1)); printf 'FAILED %s\n  wanted: %s\n  found:  %s\n' "$1" "$2" "$3"; }
is() { if [ "$2" = "$3" ]; then ok "$1"; else not_ok "$1" "$2" "$3"; fi; }
ctl() { timeout 10 "$etcdctl" "$@" 2>&1; }
ask() { curl -sS --max-time 10 "$@" 2>&1; }

# serves NAME..: each has said so, half a minute later at most.
serves() {
    local name tries
    for name in "$@"; do
        for ((tries = 0; tries < 300; tries++)); do
            grep -qs "ready to serve client requests" "$scratch/$name.log" && continue 2
            sleep 0.1
        done
        not_ok "$name serves" "a member that does" "$(tail -n 5 "$scratch/$name.log")"
        return 1
    done
}

# certificate NAME USAGE: signed by the authority, for the names and addresses that kubeadm gives it, and for the unix socket, whose
# file's name etcdctl takes for the server's.
certificate() {
    printf 'subjectAltName=DNS:localhost,DNS:node,DNS:socket,IP:127.0.0.1,IP:127.0.0.2,IP:::1\nextendedKeyUsage=%s\n' "$2" >"$pki/usage"
    openssl req -newkey rsa:2048 -nodes -subj "/CN=$1" -keyout "$pki/$1.key" -out "$pki/$1.csr" &&
        openssl x509 -req -in "$pki/$1.csr" -CA "$pki/ca.crt" -CAkey "$pki/ca.key" -CAcreateserial -days 2 -extfile "$pki/usage" \
            -out "$pki/$1.crt"
} 2>/dev/null

mkdir -p "$pki"
openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=etcd-ca -keyout "$pki/ca.key" -out "$pki/ca.crt" 2>/dev/null
certificate server serverAuth,clientAuth
certificate peer serverAuth,clientAuth
certificate healthcheck-client clientAuth

# kubeadm_starts NAME FLAG..: the command of its manifest, in its order, with two flags that older ones have otherwise. The node is
# 127.0.0.2, so that both of the clients' URLs are there.
kubeadm_starts() {
    "$detcd" \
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
        "$3" >"$scratch/$1.log" 2>&1 &
    pids+=($!)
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
stop
# What was kept is there, and the probes were others.
if kubeadm_starts older --experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s; then
    for probe in "health?exclude=NOSPACE&serializable=true" "health?serializable=false"; do
        is "kubeadm of before: /$probe" '{"health":"true","reason":""}' "$(ask "http://127.0.0.1:$((port + 2))/$probe")"
    done
    is "kubeadm of before: a get" 1 "$(kubernetes 127.0.0.1 get /registry/a --print-value-only)"
fi
stop

# Three machines, by their addresses, and a file each. systemd reads it as a shell does, as far as this goes.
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
    (
        set -a
        # shellcheck source=/dev/null
        . "$scratch/default$n"
        exec "$detcd"
    ) >"$scratch/etcd$n.log" 2>&1 &
    pids+=($!)
done
if serves etcd1 etcd2 etcd3; then
    is "variables: a put" OK "$(ctl --endpoints="$endpoints" put a 1)"
    for endpoint in ${endpoints//,/ }; do is "variables: $endpoint has it" 1 "$(ctl --endpoints="$endpoint" get a --print-value-only)"; done
    is "variables: members" "etcd1 etcd2 etcd3" "$(ctl --endpoints="$endpoints" member list | cut -d ' ' -f 3 | tr -d , | sort | xargs)"
fi
stop

# Who asks needs no certificate here, and knows the server's.
urls="https://127.0.0.1:$((port + 5))" socket="$scratch/socket"
# Some containers have no IPv6.
if grep -qs ' lo$' /proc/net/if_inet6; then urls+=",https://[::1]:$((port + 5))"; else echo "no IPv6 here: NOT CHECKED"; fi
urls+=",unixs://$socket"
"$detcd" --data-dir="$scratch/tls" --cert-file="$pki/server.crt" --key-file="$pki/server.key" --listen-client-urls="$urls" \
    --advertise-client-urls="https://127.0.0.1:$((port + 5))" --listen-peer-urls="http://127.0.0.1:$((port + 1))" \
    --initial-advertise-peer-urls="http://127.0.0.1:$((port + 1))" --initial-cluster="default=http://127.0.0.1:$((port + 1))" \
    >"$scratch/tls.log" 2>&1 &
pids+=($!)
if serves tls; then
    for url in ${urls//,/ }; do
        is "the server's TLS alone: a put by ${url%%"$scratch"*}" OK "$(ctl --cacert="$pki/ca.crt" --endpoints="$url" put a 1)"
    done
    is "the unix socket over HTTP" '{"health":"true","reason":""}' "$(ask --cacert "$pki/ca.crt" --unix-socket "$socket" https://localhost/health)"
fi
stop

echo "$passed passed, $failed failed"
[ $failed = 0 ]
