#!/usr/bin/env bash
# Runs the Helm chart's restore under Kubernetes' own scheduler, with nodes and volumes in three zones.
#
#   run.sh DETCD [PORT [CHART]]
#
# kube-apiserver, kube-controller-manager, kube-scheduler, kubectl and helm must be in PATH. Three ports from PORT (14910) on are used.
# No container runs: kubelet.py reports the status of each scheduled pod. ../node runs the containers, on one node.
set -euo pipefail

[ $# -ge 1 ] || { sed -n '2,/^set/p' "$0" | sed '$d; s/^# \{0,1\}//' >&2; exit 2; }
here=$(realpath "$(dirname "$0")")
detcd=$(realpath "$1") port=${2:-14910} chart=$(realpath "${3:-$here/../../../dist/helm/detcd}")
source "$here/../lib.sh"
cd "$scratch"
mkdir old
git -C "$here/../../../.." archive 557aa09f server/dist/helm/detcd | tar -x -C old --strip-components=3

server=https://127.0.0.1:$((port + 2))
openssl genrsa -out accounts.key 2048 2>/dev/null
echo 'dummy,admin,admin,system:masters' >tokens.csv
export KUBECONFIG=$scratch/config
cat >config <<END
apiVersion: v1
kind: Config
current-context: test
clusters: [{name: test, cluster: {server: "$server", insecure-skip-tls-verify: true}}]
users: [{name: admin, user: {token: dummy}}]
contexts: [{name: test, context: {cluster: test, user: admin}}]
END

# eventually COMMAND..: for three minutes at most.
eventually() {
  local deadline=$((SECONDS + 180))
  until "$@" >/dev/null 2>&1; do
    if [ "$SECONDS" -gt "$deadline" ]; then
      echo "timed out: $*"
      kubectl get pods -o wide
      tail -n 5 ./*.log | cut -c 1-300
      exit 1
    fi
    sleep 0.5
  done
}

launch_single store "$detcd" store "http://127.0.0.1:$port" "http://127.0.0.1:$((port + 1))" --unsafe-no-fsync
# The nodes send no heartbeats, so nothing may taint them.
launch apiserver kube-apiserver --etcd-servers="http://127.0.0.1:$port" --cert-dir=. --bind-address=127.0.0.1 --secure-port=$((port + 2)) \
  --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --service-cluster-ip-range=10.0.0.0/24 --authorization-mode=RBAC \
  --token-auth-file=tokens.csv --service-account-issuer=https://detcd.test --service-account-key-file=accounts.key \
  --service-account-signing-key-file=accounts.key --disable-admission-plugins=TaintNodesByCondition
eventually kubectl get --raw /readyz
launch controllers kube-controller-manager --kubeconfig=config --secure-port=0 --leader-elect=false \
  --controllers='*,-node-lifecycle-controller'
launch scheduler kube-scheduler --kubeconfig=config --secure-port=0 --leader-elect=false
launch kubelet python3 "$here/kubelet.py" "$server" apiserver.crt dummy

# With a second node in each zone, a pod can be in its volume's zone, but not where the volume is attached.
for node in {a,b,c}{1,2}; do
  echo "---
{apiVersion: v1, kind: Node, metadata: {name: $node, labels: {kubernetes.io/hostname: $node, topology.kubernetes.io/zone: ${node:0:1}}},
 status: {allocatable: {cpu: 1, memory: 4Gi, pods: 20}, capacity: {cpu: 1, memory: 4Gi, pods: 20}}}"
done | kubectl create -f - >/dev/null
eventually kubectl get serviceaccount default

# add_volume CLAIM ZONE
add_volume() {
  kubectl create -f - >/dev/null <<END
{apiVersion: v1, kind: PersistentVolume, metadata: {generateName: $1-}, spec: {
  capacity: {storage: 12Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /unused}, claimRef: {namespace: default, name: $1},
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: topology.kubernetes.io/zone, operator: In, values: [$2]}]}]}}}}
END
}

# add_claim CLAIM ZONE
add_claim() {
  add_volume "$@"
  kubectl create -f - >/dev/null <<END
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: $1}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
END
}

# pods COMPONENTS TEMPLATE
pods() { kubectl get pods -l "app.kubernetes.io/component in ($1)" -o jsonpath="{range .items[*]}$2 {end}" | xargs; }
are_running() { [ "$(pods member,archiver '{.status.phase}')" = "Running Running Running Running" ]; }
state() {
  pods member,archiver '{.metadata.uid}{.metadata.deletionTimestamp}'
  kubectl get statefulset/detcd deployment/detcd-archiver -o jsonpath='{.items[*].metadata.generation}'
  helm get values detcd --revision "$(helm history detcd | awk '/\tdeployed/ { print $1 }')"
}
source_objects() { kubectl get deployments,services,secrets,networkpolicies -o name | grep restore-source || true; }
upgrade() { helm upgrade detcd "$chart" --reuse-values --timeout 90s "$@" >helm.log 2>&1; }

# is_refused CASE JOB FLAG..: the upgrade fails in this Job, and changes nothing.
is_refused() {
  local before
  before=$(state)
  if upgrade "${@:3}"; then echo "Helm succeeded" >helm.log; fi
  like "$1: the upgrade fails in $2" "pre-upgrade hooks failed.*$2" "$(cat helm.log)"
  is "$1: nothing has changed" "$before" "$(state)"
  is "$1: nothing serves the backup" "" "$(source_objects)"
  # The later cases need running members.
  [ "$failed" = 0 ] || report
}

# restores CASE FLAG..: the first upgrade of the README's procedure.
restores() {
  if upgrade "${@:2}"; then ok "$1: the upgrade succeeds"; else not_ok "$1: the upgrade succeeds" "" "$(cat helm.log; kubectl get pods -o wide)"; report; fi
  like "$1: the restore has run in the first member's zone" '^Succeeded a. data-detcd-0$' "$(kubectl get pods -l job-name=detcd-restore \
    -o jsonpath='{..status.phase} {..nodeName} {..volumes[?(@.name=="data")].persistentVolumeClaim.claimName}')"
  is "$1: no member runs" "" "$(pods member '{.metadata.name}')"
  is "$1: nothing serves the backup" "" "$(source_objects)"
}

# The rest of the procedure.
resume() {
  kubectl delete pvc data-detcd-1 data-detcd-2 --timeout 90s >/dev/null
  add_volume data-detcd-1 b
  add_volume data-detcd-2 c
  succeeds "the members start again" upgrade --set-json 'restore.args=[]' "$@"
  eventually are_running
}

add_claim data-detcd-0 a
add_claim data-detcd-1 b
add_claim data-detcd-2 c
add_volume detcd-archiver b
add_claim in-a a
add_claim in-c c
# The released chart's values lack the newer ones. A member takes most of its node, so a second pod of its size does not fit.
helm install detcd old/detcd --set image.repository=registry.test/detcd,backup.continuous.enabled=true,resources.requests.cpu=900m >/dev/null
eventually are_running
like "the members are in three zones" '^a. b. c.$' "$(pods member '{.spec.nodeName}')"

archive=(--set restore.claimName=detcd-archiver --set 'restore.args={--archive=/backups/archive}')
restores "the archiver's claim, in zone b" "${archive[@]}"
resume --set backup.continuous.directory=restored

# kubelet.py fails a container that reads a file named `unreadable`.
is_refused "a bad file" detcd-restore-read --set restore.claimName=in-c --set 'restore.args={/backups/unreadable}'
is_refused "a bad archive in S3" detcd-restore-check --set restore.claimName= --set 'restore.args={--archive=s3://bucket/unreadable}'
is_refused "a missing claim" detcd-restore-read "${archive[@]}" --set restore.claimName=missing --timeout 10s
kubectl cordon a1 a2 >/dev/null
is_refused "no node for the restore" detcd-restore-check "${archive[@]}" --timeout 30s
kubectl uncordon a1 a2 >/dev/null

# The interruption leaves a source, which has the claim attached to its node.
kubectl create configmap hold-restore >/dev/null
launch helm helm upgrade detcd "$chart" --reuse-values --timeout 3m --set restore.claimName=in-c --set 'restore.args={/backups/a.db}'
is_held() { [ -z "$(pods member '{.metadata.name}')" ] && [ "$(pods restore-source '{.status.phase}')" = Running ]; }
eventually is_held
stop helm
kubectl delete configmap hold-restore >/dev/null
restores "a claim in zone c, after an interruption" --set restore.claimName=in-c --set 'restore.args={/backups/a.db}'
restores "a claim in zone a" --set restore.claimName=in-a --set 'restore.args={/backups/a.db}'
restores "S3" --set restore.claimName= --set 'restore.args={--archive=s3://bucket/prefix}'
resume
report
