#!/usr/bin/env bash
# Runs Kubernetes' API server and controllers on two detcd members and a witness, and kills each in turn. Objects must be created,
# watched, reconciled and deleted correctly throughout. It also installs and upgrades detcd's Helm chart.
# The cluster has auth enabled, and the certificates of `detcd init`.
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

"$detcd" init --dir pki --witness m2 m0=127.0.0.1:"$port" m1=127.0.0.1:$((port + 2)) m2=127.0.0.1:$((port + 4)) >/dev/null
"$detcd" cert issue --dir pki kube-apiserver >/dev/null
for i in 0 1 2; do
  # Without progress notifications, which kubeadm enables too, an idle watch finds its revision compacted when it moves to another member.
  printf 'watch-progress-notify-interval: 1000000000\n' >>"pki/members/m$i/detcd.yaml"
  launch "m$i" "$detcd" --config-file "pki/members/m$i/detcd.yaml"
done
for i in 0 1 2; do await_ready "m$i"; done
# shellcheck source=/dev/null
source pki/admin.env
client=pki/clients/kube-apiserver
for user in root kube-apiserver; do
  "$detcd" ctl user add $user --no-password
  "$detcd" ctl user grant-role $user root
done
"$detcd" ctl auth enable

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
launch apiserver kube-apiserver --etcd-servers="$ETCDCTL_ENDPOINTS" --etcd-compaction-interval=5s --cert-dir=. \
  --etcd-cafile=$client/client-ca.crt --etcd-certfile=$client/client.crt --etcd-keyfile=$client/client.key \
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

# The chart of bfecb36e had the default update strategy.
cp -r "$chart" old-chart
rm old-chart/templates/{install,rollout}.yaml
sed -i '/updateStrategy:/,/rollingUpdate:/d' old-chart/templates/statefulset.yaml
helm install harbour old-chart -n fleet --set image.repository=registry/detcd --set backup.continuous.enabled=true \
  --set image.tag=old --set backup.continuous.serviceAccountName=default >/dev/null
until_true "the chart is installed, and three members and the archiver are wanted" are 4 pods -n fleet -l app.kubernetes.io/instance=harbour

# There is no kubelet, so this script reports readiness and runs the hooks.
mark_ready() {
  kubectl patch pod -n fleet "harbour-detcd-$1" --subresource=status \
    -p '{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}' >/dev/null
}
# have_tags "TAG TAG TAG": of the pods 0 to 2.
have_tags() { [ "$(kubectl get pods -n fleet harbour-detcd-{0,1,2} -o jsonpath='{.items[*].spec.containers[0].image}' | sed 's/[^ ]*://g')" = "$1" ]; }
# run_hook NAME: runs the Job's command with its service account, and reports its success.
run_hook() {
  local command
  until_true "Helm creates the hook $1" kubectl get job -n fleet "harbour-detcd-$1"
  kubectl create token -n fleet "harbour-detcd-$1" >account/token
  read -ra command <<<"$(kubectl get job -n fleet "harbour-detcd-$1" -o jsonpath='{.spec.template.spec.containers[0].command[*]}')"
  "$detcd" "${command[@]:1}" --api-server="https://127.0.0.1:$((port + 9))" --service-account-dir=account
  until_true "the hook has a pod" are 1 pods -n fleet -l "job-name=harbour-detcd-$1"
  kubectl patch -n fleet "$(kubectl get pods -n fleet -l "job-name=harbour-detcd-$1" -o name)" --subresource=status -p '{"status": {"phase": "Succeeded"}}'
}
mark_ready 1
mark_ready 2
mkdir account
cp apiserver.crt account/ca.crt
echo fleet >account/namespace
launch helm helm upgrade harbour "$chart" -n fleet --reuse-values --set image.tag=new
run_hook prepare
launch rollout run_hook rollout
for step in "0 new old old" "2 new old new" "1 new new new"; do
  until_true "the upgrade waits for pod ${step%% *}" grep "Waiting for harbour-detcd-${step%% *} " rollout.log
  until_true "the images are ${step#* }" have_tags "${step#* }"
  mark_ready "${step%% *}"
done
await_exit rollout
await_exit helm

is_whole() { "$detcd" ctl endpoint status >rows && ! grep degraded rows; }
for i in 0 1 2; do
  until_true "the cluster is not degraded" is_whole
  stop "m$i" KILL
  until_true "member $i dies, and the deployment is scaled" kubectl scale deployment crew -n fleet --replicas=$((25 + 5 * i))
  until_true "its pods are created" are $((25 + 5 * i)) pods -n fleet -l app=crew
  launch "m$i" "$detcd" --config-file "pki/members/m$i/detcd.yaml"
  await_ready "m$i"
done
kubectl label configmaps -n fleet -l ship wind=east >/dev/null
# Two lines of each: as it was created and as it was labelled.
seen_twice() { [ "$(awk '{ print $1 }' watched | sort | uniq -c | awk '$1 == 2' | wc -l)" = 300 ]; }
until_true "who watches has seen every change once" seen_twice
is_compacted() { [[ $("$detcd" ctl du -w json) =~ compacted_revision\":[1-9] ]]; }
until_true "what is old is compacted" is_compacted
kubectl delete namespace fleet --wait=false >/dev/null
until_true "a namespace goes with all that is in it" are 0 namespace fleet
