#!/usr/bin/env bash
# Makes the emulated machine a node of the control plane at 10.0.1.1, and then runs the scripts that on-node sends.
set -euxo pipefail
trap 'journalctl --no-pager --lines 60' ERR

ip address add 10.0.1.2/24 dev eth0
ip link set eth0 up
ip route add default via 10.0.1.1
echo 1 >/proc/sys/net/ipv4/ip_forward
modprobe nf_conntrack
ln -s /mnt/bin/* /usr/local/bin

mkdir -p /etc/cni/net.d /etc/kubernetes/manifests
cat >/etc/cni/net.d/pods.conflist <<'END'
{"cniVersion": "1.0.0", "name": "pods",
 "plugins": [{"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
cat >/etc/containerd/config.toml <<'END'
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "registry.test/busybox:local"
cni.bin_dir = "/usr/lib/cni"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options.SystemdCgroup = true
END
# Let its first start finish, or the restart may leave it without a metadata store.
systemctl start containerd
systemctl restart containerd
for image in /mnt/images/*.tar; do ctr --namespace k8s.io images import "$image"; done

cat >/etc/kubernetes/kubelet.yaml <<'END'
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: systemd
clusterDNS: [10.0.1.1]
clusterDomain: cluster.local
staticPodPath: /etc/kubernetes/manifests
END
systemd-run --unit kubelet kubelet --config /etc/kubernetes/kubelet.yaml --kubeconfig /mnt/kubeconfig --node-ip 10.0.1.2
systemd-run --unit kube-proxy kube-proxy --kubeconfig /mnt/kubeconfig

# shellcheck disable=SC2016
exec systemd-socket-activate --listen 10.0.1.2:2222 --accept --inetd --setenv HOME \
  bash -c 'IFS= read -rd "" script; bash -c "$script" </dev/null 2>&1; printf "\n%s\n" $?'
