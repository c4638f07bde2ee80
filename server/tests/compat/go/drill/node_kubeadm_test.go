package drill

import (
	"context"
	"fmt"
	"os"
	"strings"
)

const kubeadmPage = "docs/kubernetes.md"

const kubeadmAPIServer = `mkdir -p kubeadm && cd kubeadm && on-node 'tar -C /etc/kubernetes/pki -c . | base64' | base64 -d | tar -x &&
exec kube-apiserver --etcd-servers=https://10.0.1.2:2379 --etcd-cafile=etcd/ca.crt --etcd-certfile=apiserver-etcd-client.crt \
  --etcd-keyfile=apiserver-etcd-client.key --cert-dir=. --secure-port=6444 --advertise-address=10.0.1.1 --token-auth-file=../tokens.csv \
  --service-account-issuer=https://detcd.test --service-account-key-file=../accounts.key --service-account-signing-key-file=../accounts.key`

// A kubeadmCluster is a second API server, whose store is kubeadm's static pod.
type kubeadmCluster struct {
	*nodeTest
	objects []string
}

func (n *nodeTest) kubeadm() {
	k := &kubeadmCluster{nodeTest: n}
	report("== a new cluster")
	k.configure("detcd")
	n.node.run(`for name in etcd-ca etcd-server etcd-peer etcd-healthcheck-client apiserver-etcd-client; do
		kubeadm init phase certs $name --config ~/kubeadm.yaml || exit; done`)
	k.startEmpty("detcd")
	stop := k.startAPIServer()
	k.check()
	stop()

	report("== etcd's data")
	k.configure("upstream")
	k.startEmpty("upstream")
	stop = k.startAPIServer()
	k.check()
	k.configure("detcd")
	n.node.run(nodeBlock(kubeadmPage, "kubeadm-switch"))
	k.awaitPod("detcd")
	k.check()

	report("== back to etcd")
	stop()
	k.configure("upstream")
	n.node.run(nodeBlock(kubeadmPage, "kubeadm-back"))
	k.awaitPod("upstream")
	stop = k.startAPIServer()
	k.check()

	report("== cutover and back")
	k.cutOver()
	stop()
	k.removePod()
}

// cutOver runs under the API server. The node has no crictl, so the kubelet stops etcd.
func (k *kubeadmCluster) cutOver() {
	manual := readManual()
	const flags = " --yes --step-timeout 5m --max-lag 30s"
	const manifest = "cksum /etc/kubernetes/manifests/etcd.yaml"
	original := k.node.run(manifest)
	k.node.run("install /mnt/detcd /usr/bin && cp /mnt/detcd.service /etc/systemd/system && systemctl daemon-reload")
	k.node.run(manual.block("cutover-shadow") + " && " + manual.block("cutover-trial"))
	k.eventually("the trial", k.node.succeeds("journalctl --unit detcd-trial | grep lag:"))
	k.check()
	k.node.run(manual.block("cutover-switch") + flags)
	k.becomes("kubectl get pods -n kube-system -o name", "")
	k.awaitCleanup(0)
	k.node.run("detcd ctl --endpoints 127.0.0.1:2379 --cacert /etc/kubernetes/pki/etcd/ca.crt " +
		"--cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key --dial-timeout 1m --command-timeout 1m get a")
	k.node.run("systemd-run --unit follow " + manual.block("cutover-back-follow"))
	k.eventually("the replay", k.node.succeeds("journalctl --unit follow | grep lag:"))
	k.check()
	k.node.run(manual.block("cutover-back") + flags)
	k.awaitPod("upstream")
	k.check()
	k.expect(k.node, manifest, original)
	k.node.run("systemctl disable --now detcd")
}

func (k *kubeadmCluster) configure(repository string) {
	config := strings.Replace(nodeBlock(kubeadmPage, "kubeadm-config"), "REGISTRY/detcd", "registry.test/"+repository, 1)
	// Without a version, kubeadm looks one up on the internet.
	k.node.run(fmt.Sprintf("cat >~/kubeadm.yaml <<END\n%s\nkubernetesVersion: $(kubeadm version -o short)\nEND", config))
}

func (k *kubeadmCluster) removePod() {
	k.node.run("rm -f /etc/kubernetes/manifests/etcd.yaml")
	k.becomes("kubectl get pods -n kube-system -o name", "")
	k.node.run("rm -rf /var/lib/etcd*")
	k.objects = nil
}

func (k *kubeadmCluster) startEmpty(repository string) {
	k.removePod()
	k.node.run("kubeadm init phase etcd local --config ~/kubeadm.yaml")
	k.awaitPod(repository)
}

// awaitPod waits until kubeadm's probes pass, without a restart.
func (k *kubeadmCluster) awaitPod(repository string) {
	k.becomes("kubectl get pod -n kube-system etcd-debian -o jsonpath='{.status.containerStatuses[0].image} {..ready} {..restartCount}'",
		"registry.test/"+repository+"/etcd:3.7.5 true 0")
	k.awaitCleanup(1)
}

// awaitCleanup waits until only this many etcd pods have logs. Identical manifests give a static pod the same UID, so the
// kubelet would count the earlier pod's container, or its log file, as a restart.
func (k *kubeadmCluster) awaitCleanup(pods int) {
	k.eventually("the kubelet's garbage collection",
		k.node.succeeds(fmt.Sprintf("ls /var/log/pods | grep -c ^kube-system_etcd- | grep -x %d", pods)))
}

func (k *kubeadmCluster) startAPIServer() (stop func()) {
	ctx, cancel := context.WithCancel(k.Context())
	command := k.admin.shell(ctx, kubeadmAPIServer)
	command.Stderr = must(os.Create("kubeadm-apiserver.log"))
	must(0, command.Start())
	return func() {
		cancel()
		_ = command.Wait()
	}
}

// check creates an object, and finds all earlier ones unchanged, with a consistent list and in the watch cache.
func (k *kubeadmCluster) check() {
	const kubectl = "kubectl --server https://10.0.1.1:6444 "
	const format = "{.metadata.name}@{.metadata.resourceVersion}"
	k.eventually("a write through kube-apiserver", func() error {
		name := fmt.Sprint("object-", len(k.objects))
		created, err := k.admin.try(kubectl + "create configmap " + name + " &>/dev/null; " + kubectl + "get configmap " + name + " -o jsonpath=" + format)
		if err == nil {
			k.objects = append(k.objects, created)
		}
		return err
	})
	for _, query := range []string{"", "?resourceVersion=0"} {
		k.becomes(kubectl+"get --raw /api/v1/namespaces/default/configmaps"+query+
			` | grep -o '"name":"[^"]*","namespace":"default","uid":"[^"]*","resourceVersion":"[0-9]*' | cut -d '"' -f 4,16 | tr '"' @ | xargs`,
			strings.Join(k.objects, " "))
	}
}
