#!/usr/bin/env bash
# Runs the container image, the Helm chart and kubeadm's static pod on a real Kubernetes node.
#
#   run.sh DRILL PROGRAMS GO_PROGRAMS DETCD OLD_DETCD [GO_TEST_FLAG..]
#
# DRILL is the test binary of ../go/drill, whose node_*_test.go files have the steps. PROGRAMS has conda-forge's Kubernetes in
# kubernetes/, and CoreDNS in coredns/. GO_PROGRAMS has etcd, etcdctl and etcdutl. OLD_DETCD is release 557aa09f. Needs root, and the
# Debian packages that `.ci/install node` installs.
#
# The node is a Debian that qemu emulates. The control plane runs beside it, in namespaces without a route to the outside.
set -euo pipefail

[ $# -ge 5 ] || { sed -n '2,/^set/p' "$0" | sed '$d; s/^# \{0,1\}//' >&2; exit 2; }
here=$(realpath "$(dirname "$0")")
root=$(realpath "$here/../../../..")
if [ $$ != 1 ]; then
  source "$here/../systemd/skip.sh"
  [ "$(uname -sm)" = "Linux x86_64" ] || skip "the node needs binaries for x86-64 Linux"
  [ -w /dev/net/tun ] || skip "cannot create a tap device"
  skip_without qemu-system-x86_64 mke2fs buildah busybox
  # The notices in the image list crates that no build has needed.
  cargo fetch --locked --quiet --manifest-path "$root/Cargo.toml"
  NODE_IMAGE=$("$here/../systemd/image.sh" containerd runc containernetworking-plugins iptables) \
    unshare --mount --net --ipc --pid --fork --kill-child --mount-proc "$0" "$@" && exit
  echo "To replay: $0 $*"
  exit 1
fi

drill=$(realpath "$1") programs=$(realpath "$2") go_programs=$(realpath "$3") detcd=$(realpath "$4") old_detcd=$(realpath "$5")
source "$here/../lib.sh"
cd "$scratch"
mkdir -p bin payload/bin old
ln -s "$detcd" bin/detcd
ln -s "$here/on-node" bin
PATH=$scratch/bin:$programs/kubernetes/bin:$programs/coredns/bin:$PATH
git -C "$root" archive 557aa09f server/dist/helm/detcd | tar -x -C old --strip-components=3

"$here/images.sh" "$detcd" "$old_detcd" "$go_programs" payload/images
cp "$programs"/kubernetes/bin/{kubeadm,kubelet,kube-proxy} "$go_programs"/{etcdctl,etcdutl} payload/bin
cp "$here/guest.sh" "$root/server/dist/detcd.service" payload
cp "$detcd" payload/detcd

ip link set lo up
ip tuntap add tap0 mode tap
ip address add 10.0.1.1/24 dev tap0
ip link set tap0 up
for network in 10.244.0.0/24 10.96.0.0/24; do ip route add $network via 10.0.1.2; done
printf 'nameserver 10.0.1.1\nsearch cluster.local\noptions ndots:5\n' >resolv.conf
mount --bind resolv.conf /etc/resolv.conf

openssl genrsa -out accounts.key 2048 2>/dev/null
echo 'dummy,admin,admin,system:masters' >tokens.csv
export KUBECONFIG=$scratch/payload/kubeconfig
cat >"$KUBECONFIG" <<END
apiVersion: v1
kind: Config
current-context: test
clusters: [{name: test, cluster: {server: "https://10.0.1.1:6443", insecure-skip-tls-verify: true}}]
users: [{name: admin, user: {token: dummy}}]
contexts: [{name: test, context: {cluster: test, user: admin}}]
END

mke2fs -q -t ext4 -d payload payload.ext4 4G >/dev/null
launch qemu qemu-system-x86_64 -accel tcg -smp 2 -m 4G -nodefaults -display none -no-reboot \
  -kernel "$NODE_IMAGE/vmlinuz" -initrd "$NODE_IMAGE/initrd.img" \
  -append 'root=/dev/vda rw console=ttyS0 panic=-1 net.ifnames=0 mitigations=off' \
  -drive "file=$NODE_IMAGE/root.ext4,format=raw,if=virtio,snapshot=on" -drive file=payload.ext4,format=raw,if=virtio,readonly=on \
  -nic tap,ifname=tap0,script=no,downscript=no,model=virtio-net-pci -device virtio-rng-pci -serial file:console.log -serial stdio

# await_slow_start ID COMMAND..: like await_start, for a machine that is busy with the emulator.
await_slow_start() {
  until "${@:2}" >/dev/null 2>&1; do
    if ! is_running "$1" || [ "$SECONDS" -gt 2400 ]; then echo "$1 did not start:"; tail -n 70 "$1.log"; exit 1; fi
    sleep 2
  done
}

launch_single store detcd store http://127.0.0.1:2379 http://127.0.0.1:2380
launch apiserver kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=. --advertise-address=10.0.1.1 \
  --service-cluster-ip-range=10.96.0.0/24 --authorization-mode=RBAC --token-auth-file=tokens.csv \
  --kubelet-preferred-address-types=InternalIP --service-account-issuer=https://detcd.test \
  --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key
await_slow_start apiserver kubectl get --raw /readyz
launch controllers kube-controller-manager --kubeconfig="$KUBECONFIG" --secure-port=0 --leader-elect=false \
  --service-account-private-key-file=accounts.key --root-ca-file=apiserver.crt --node-monitor-grace-period=10m
launch scheduler kube-scheduler --kubeconfig="$KUBECONFIG" --secure-port=0 --leader-elect=false
printf '. {\n  bind 10.0.1.1\n  kubernetes cluster.local in-addr.arpa {\n    kubeconfig %s test\n  }\n}\n' "$KUBECONFIG" >Corefile
launch coredns coredns -conf Corefile
await_slow_start qemu on-node true

NODE_SCRATCH=$scratch "$drill" -test.v -test.timeout 3h -test.run TestNode -repository "$root" "${@:6}" && exit
tail -n 15 ./*.log | cut -c 1-400
exit 1
