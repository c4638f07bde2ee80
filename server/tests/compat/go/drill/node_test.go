package drill

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

var holds = flag.Bool("hold", false, "keep the node of TestNode running after a failure")

const (
	imageRepository = "registry.test/detcd/etcd"
	chart           = "server/dist/helm/detcd"
)

// A nodeTest drives the cluster of ../../node/run.sh from the administrator's host.
type nodeTest struct {
	*drill
	node *host
}

func TestNode(t *testing.T) {
	if scratch = os.Getenv("NODE_SCRATCH"); scratch == "" {
		t.Skip("needs the cluster of ../../node/run.sh")
	}
	// The node is emulated.
	patience, requestTimeout = 8*time.Minute, 30*time.Second
	t.Chdir(scratch)
	must(0, os.RemoveAll("server"))
	must(0, os.Symlink(*repository+"/server", "server"))
	defer func() {
		for t.Failed() && *holds {
			time.Sleep(time.Minute)
		}
	}()
	for _, part := range []struct {
		name string
		run  func(*nodeTest)
	}{{"image", (*nodeTest).image}, {"kubeadm", (*nodeTest).kubeadm}, {"chart", (*nodeTest).chart}} {
		t.Run(part.name, func(t *testing.T) {
			n := &nodeTest{&drill{T: t, admin: terminal(t, "admin", "bash", "-c")}, terminal(t, "node", "on-node")}
			defer n.describeFailure()
			n.eventually("the node", n.admin.succeeds("kubectl wait --for=condition=Ready node/debian && kubectl get serviceaccount default"))
			part.run(n)
		})
	}
}

func terminal(t *testing.T, name string, runner ...string) *host {
	h := &host{t: t, name: name, runner: runner}
	must(0, os.MkdirAll(h.path("/var/log/drill"), 0o755))
	return h
}

func (n *nodeTest) describeFailure() {
	if n.Failed() {
		output, _ := n.admin.try(`kubectl get pods,pvc -A -o wide; kubectl events -A | tail -n 20
			for pod in $(kubectl get pods -o name); do kubectl logs --prefix --tail 15 $pod | cut -c 1-400; done`)
		fmt.Println(output)
	}
}

// nodeBlock returns the code block that follows `<!-- node: NAME -->` in a page.
func nodeBlock(page, name string) string {
	pattern := regexp.MustCompile("(?s)<!-- node: " + name + " -->\n *```\\w+\n(.*?)\n *```")
	return pattern.FindStringSubmatch(string(must(os.ReadFile(*repository + "/" + page))))[1]
}

func (n *nodeTest) expect(h *host, script, want string) {
	n.Helper()
	if got := h.run(script); got != want {
		n.Fatalf("%s: got %q, want %q", script, got, want)
	}
}

// becomes waits until a script prints this.
func (n *nodeTest) becomes(script, want string) {
	n.Helper()
	n.eventually(script, func() error {
		got, err := n.admin.try(script)
		if err == nil && got != want {
			err = fmt.Errorf("got %q, want %q", got, want)
		}
		return err
	})
}

// addVolumes creates empty local volumes, which belong to root like a new file system.
func (n *nodeTest) addVolumes(count int) {
	dirs := n.node.run(fmt.Sprintf("for i in $(seq %d); do mktemp -d /srv/volume.XXXXXX; done; chmod 755 /srv/*", count))
	for dir := range strings.FieldsSeq(dirs) {
		n.admin.run(`kubectl create -f - <<<'---
{apiVersion: v1, kind: PersistentVolume, metadata: {generateName: local-}, spec: {
  capacity: {storage: 12Gi}, accessModes: [ReadWriteOnce], local: {path: ` + dir + `},
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}}}'`)
	}
}
