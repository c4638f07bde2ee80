package drill

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// image runs one member with the chart's restrictions, and with more data than its memory limit.
func (n *nodeTest) image() {
	const limitMiB, valuesMiB = 128, 200
	n.addVolumes(1)
	n.admin.run(fmt.Sprintf("helm install lone %s --wait --timeout 7m --set image.repository=%s,image.tag=3.7.5,replicaCount=1 "+
		"--set resources.requests.memory=64Mi,resources.limits.memory=%dMi", chart, imageRepository, limitMiB))
	n.expect(n.admin, "kubectl get pod lone-detcd-0 -o jsonpath={..ready}", "true")
	const process = `cd /proc/$(grep -las 'name=[l]one-detcd-0' /proc/[0-9]*/cmdline | cut -d / -f 3) && `
	n.expect(n.node, process+`awk '/^Uid|^CapEff/ { print $2 }' status | xargs`, "65532 0000000000000000")
	n.expect(n.node, process+`awk '$2 == "/" { print substr($4, 1, 3) }' mounts`, "ro,")
	const cgroup = process + `cd /sys/fs/cgroup$(cut -d : -f 3 cgroup) && `
	n.expect(n.node, cgroup+"cat memory.max", fmt.Sprint(limitMiB<<20))

	c := must(clientv3.New(clientv3.Config{Endpoints: []string{"http://lone-detcd.default.svc:2379"}}))
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	value := make([]byte, 1<<20)
	must(rand.Read(value))
	for i := range valuesMiB {
		n.eventually("a put", func() error {
			_, err := c.Put(ctx, fmt.Sprint("large/", i), string(value))
			return err
		})
	}
	response, err := c.Get(ctx, "large/", clientv3.WithPrefix())
	n.require("a range above the limit", err)
	if len(response.Kvs) != valuesMiB || !bytes.Equal(response.Kvs[valuesMiB-1].Value, value) {
		n.Fatalf("the range has %d keys, or a wrong value", len(response.Kvs))
	}
	n.expect(n.node, cgroup+"grep -w oom_kill memory.events", "oom_kill 0")
	n.expect(n.admin, "kubectl get pod lone-detcd-0 -o jsonpath={..restartCount}", "0")
	report("peak: %s", n.node.run(process+"grep VmHWM status"))
	n.admin.run("helm uninstall lone --wait")

	// Without a volume, the member stays pending.
	if _, err := n.admin.try("helm install pending " + chart + " --wait --timeout 40s --set persistence.storageClass=none,image.tag=3.7.5,image.repository=" + imageRepository); err == nil {
		n.Fatal("Helm reports that an installation has succeeded, although no member runs")
	}
	n.admin.run("helm uninstall pending --wait")
}
