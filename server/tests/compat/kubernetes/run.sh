#!/usr/bin/env bash
# Kubernetes' API server and controllers keep all they know in three members of detcd, one of which dies: what is created is
# there once and is seen by who watches, controllers do their work, and what is deleted is gone. Among what is created is
# detcd's own chart.
#
#   run.sh DETCD [PORT]
#
# kube-apiserver, kube-controller-manager, kubectl and helm are found by PATH. Ten ports are used from PORT (14890) on.
set -euo pipefail

[ $# -ge 1 ] || { sed -n '2,/^set/p' "$0" | sed '$d; s/^# \{0,1\}//' >&2; exit 2; }
chart=$(realpath "$(dirname "$0")/../../../dist/helm/detcd") detcd=$(realpath "$1") port=${2:-14890}
work=$(mktemp -d)
pids=()
end() {
  local code=$? log
  # A member that was killed is not there any more.
  kill "${pids[@]}" 2>/dev/null || true
  wait
  if [ "$code" != 0 ]; then
    for log in "$work"/*.log; do printf -- '--- %s\n' "$log"; tail -n 20 "$log" | cut -c 1-300; done
  fi
  rm -rf "$work"
}
trap end EXIT
cd "$work"

# until_true WHAT COMMAND..: for two minutes at most.
until_true() {
  local what=$1 tries
  shift
  for ((tries = 0; tries < 600; tries++)); do
    if "$@" >/dev/null 2>&1; then echo "ok - $what"; return; fi
    sleep 0.2
  done
  echo "not ok - $what"
  exit 1
}

# are COUNT KIND [FLAG..]: so many objects there are.
are() { [ "$(kubectl get "$2" --no-headers --ignore-not-found "${@:3}" | wc -l)" = "$1" ]; }

client() { echo "http://127.0.0.1:$((port + $1 * 2))"; }
peer() { echo "http://127.0.0.1:$((port + $1 * 2 + 1))"; }

for i in 0 1 2; do
  "$detcd" --name "m$i" --data-dir "m$i" --listen-client-urls "$(client $i)" --advertise-client-urls "$(client $i)" \
    --listen-peer-urls "$(peer $i)" --initial-advertise-peer-urls "$(peer $i)" \
    --initial-cluster "m0=$(peer 0),m1=$(peer 1),m2=$(peer 2)" >"m$i.log" 2>&1 &
  pids+=($!)
done

openssl genrsa -out accounts.key 2048 2>/dev/null
echo 'harbour,admin,admin,system:masters' >tokens.csv
export KUBECONFIG=$work/config
cat >config <<EOF
apiVersion: v1
kind: Config
current-context: here
clusters: [{name: here, cluster: {server: "https://127.0.0.1:$((port + 9))", insecure-skip-tls-verify: true}}]
users: [{name: admin, user: {token: harbour}}]
contexts: [{name: here, context: {cluster: here, user: admin}}]
EOF
# It compacts every few seconds, as it does every five minutes elsewhere.
kube-apiserver --etcd-servers="$(client 0),$(client 1),$(client 2)" --etcd-compaction-interval=5s --cert-dir=. \
  --bind-address=127.0.0.1 --secure-port=$((port + 9)) --service-cluster-ip-range=10.0.0.0/24 --authorization-mode=RBAC \
  --token-auth-file=tokens.csv --service-account-issuer=https://detcd.test --service-account-key-file=accounts.key \
  --service-account-signing-key-file=accounts.key >apiserver.log 2>&1 &
pids+=($!)
until_true "the API server is ready" kubectl get --raw /readyz
kube-controller-manager --kubeconfig=config --authentication-kubeconfig=config --authorization-kubeconfig=config --cert-dir=. \
  --secure-port=$((port + 8)) --service-account-private-key-file=accounts.key --use-service-account-credentials >controllers.log 2>&1 &
pids+=($!)

kubectl create namespace fleet
kubectl get configmaps -n fleet -l ship --watch --no-headers >watched 2>watch.log &
pids+=($!)
for i in $(seq 300); do
  printf -- '---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: ship-%s, namespace: fleet, labels: {ship: "%s"}}\ndata: {sails: "%s"}\n' \
    "$i" "$i" "$i"
done >ships.yaml
kubectl create -f ships.yaml >created
until_true "three hundred are there, a page at a time" are 300 configmaps -n fleet -l ship --chunk-size=70
kubectl create deployment crew -n fleet --image=registry/crew --replicas=20 >/dev/null
until_true "controllers make the pods of a deployment" are 20 pods -n fleet

helm install harbour "$chart" -n fleet --set image.repository=registry/detcd --set backup.continuous.enabled=true >/dev/null
until_true "the chart is installed, and three members and the archiver are wanted" are 4 pods -n fleet -l app.kubernetes.io/instance=harbour

kill -KILL "${pids[1]}"
until_true "a member dies, and pods are made" kubectl scale deployment crew -n fleet --replicas=35
until_true "as many as are wanted" are 35 pods -n fleet -l app=crew
kubectl label configmaps -n fleet -l ship wind=east >/dev/null
# Two lines of each: as it was created and as it was labelled.
seen_twice() { [ "$(awk '{ print $1 }' watched | sort | uniq -c | awk '$1 == 2' | wc -l)" = 300 ]; }
until_true "who watches has seen every change once" seen_twice
is_compacted() { [[ $(curl -s "$(client 0)/metrics") =~ etcd_debugging_mvcc_compact_revision\ [1-9] ]]; }
until_true "what is old is compacted" is_compacted
kubectl delete namespace fleet --wait=false >/dev/null
until_true "a namespace goes with all that is in it" are 0 namespace fleet
