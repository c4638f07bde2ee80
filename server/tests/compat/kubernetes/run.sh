#!/usr/bin/env bash
# Runs Kubernetes' API server and controllers on three detcd members, and kills one member. Objects must be created, watched,
# reconciled and deleted correctly throughout. The objects include those of detcd's Helm chart.
#
#   run.sh DETCD [PORT]
#
# kube-apiserver, kube-controller-manager, kubectl and helm must be in PATH. Ten ports from PORT (14890) on are used.
set -euo pipefail

[ $# -ge 1 ] || { sed -n '2,/^set/p' "$0" | sed '$d; s/^# \{0,1\}//' >&2; exit 2; }
chart=$(realpath "$(dirname "$0")/../../../dist/helm/detcd") detcd=$(realpath "$1") port=${2:-14890}
source "$(dirname "$0")/../lib.sh"
finish() {
  [ $? = 0 ] || tail -n 20 "$scratch"/*.log | cut -c 1-300 || true
  clean_up
}
trap finish EXIT
cd "$scratch"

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

start_cluster m "$detcd" 3 "$port"

openssl genrsa -out accounts.key 2048 2>/dev/null
echo 'harbour,admin,admin,system:masters' >tokens.csv
export KUBECONFIG=$scratch/config
cat >config <<EOF
apiVersion: v1
kind: Config
current-context: here
clusters: [{name: here, cluster: {server: "https://127.0.0.1:$((port + 9))", insecure-skip-tls-verify: true}}]
users: [{name: admin, user: {token: harbour}}]
contexts: [{name: here, context: {cluster: here, user: admin}}]
EOF
# It compacts every few seconds, as it does every five minutes elsewhere.
launch apiserver kube-apiserver --etcd-servers="$endpoints" --etcd-compaction-interval=5s --cert-dir=. \
  --bind-address=127.0.0.1 --secure-port=$((port + 9)) --service-cluster-ip-range=10.0.0.0/24 --authorization-mode=RBAC \
  --token-auth-file=tokens.csv --service-account-issuer=https://detcd.test --service-account-key-file=accounts.key \
  --service-account-signing-key-file=accounts.key
until_true "the API server is ready" kubectl get --raw /readyz
launch controllers kube-controller-manager --kubeconfig=config --authentication-kubeconfig=config --authorization-kubeconfig=config \
  --cert-dir=. --secure-port=$((port + 8)) --service-account-private-key-file=accounts.key --use-service-account-credentials

kubectl create namespace fleet
kubectl get configmaps -n fleet -l ship --watch --no-headers >watched 2>watch.log &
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

stop m1 KILL
until_true "a member dies, and pods are made" kubectl scale deployment crew -n fleet --replicas=35
until_true "as many as are wanted" are 35 pods -n fleet -l app=crew
kubectl label configmaps -n fleet -l ship wind=east >/dev/null
# Two lines of each: as it was created and as it was labelled.
seen_twice() { [ "$(awk '{ print $1 }' watched | sort | uniq -c | awk '$1 == 2' | wc -l)" = 300 ]; }
until_true "who watches has seen every change once" seen_twice
is_compacted() { [[ $(curl -s "${endpoints%%,*}/metrics") =~ etcd_debugging_mvcc_compact_revision\ [1-9] ]]; }
until_true "what is old is compacted" is_compacted
kubectl delete namespace fleet --wait=false >/dev/null
until_true "a namespace goes with all that is in it" are 0 namespace fleet
