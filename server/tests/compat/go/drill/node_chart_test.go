package drill

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	chartPage   = chart + "/README.md"
	peersDomain = ".detcd-peers.default.svc"
	upgrade     = "helm upgrade detcd " + chart + " --reuse-values --timeout 7m "
	memberPods  = "-l app.kubernetes.io/instance=detcd,app.kubernetes.io/component=member"
)

// As cert-manager would issue them. The peers' wildcard names are verified by reverse lookup.
const createSecrets = `set -e; source server/tests/compat/lib.sh
make_ca pki
pods='DNS:*.detcd-peers.default.svc' key='ec -pkeyopt ec_paramgen_curve:P-256'
make_certificate pki clients "DNS:detcd.default.svc,$pods" serverAuth,clientAuth $key
make_certificate pki peers "$pods,$pods.cluster.local" serverAuth,clientAuth $key
make_certificate pki root DNS:root clientAuth $key
for name in clients peers; do
  kubectl create secret generic $name --from-file=tls.crt=pki/$name.crt,tls.key=pki/$name.key,pki/ca.crt
done
kubectl create secret generic root --from-literal=username=root --from-literal=password=dummy`

// The longer election timeout is for the emulator.
const chartValues = `image: {repository: ` + imageRepository + `, tag: old}
tls: {clients: {secretName: clients}, peers: {secretName: peers}}
extraArgs: [--heartbeat-interval=500, --election-timeout=5000, --bcrypt-cost=4]
resources: {requests: {cpu: 100m, memory: 256Mi}}
backup: {userSecretName: root, shellImage: "registry.test/busybox:local"}`

// A release is the chart's cluster, under a checked writer and watcher.
type release struct {
	*nodeTest
	// quorum is the number of members that must serve at all times.
	quorum atomic.Int32
	outage violation
}

func (n *nodeTest) chart() {
	r := &release{nodeTest: n}
	for _, step := range []struct {
		name string
		run  func()
	}{
		{"install the last release", r.install},
		{"upgrade", r.upgrade},
		{"bad upgrade and rollback", r.rollBack},
		{"scale to 5", r.grow},
		{"scale to 3", r.shrink},
		{"eviction", r.evict},
		{"lost volume", r.loseVolume},
		{"all pods killed", r.killAll},
		{"restore from the archive", r.restoreArchive},
		{"restore from a snapshot", r.restoreSnapshot},
		{"restore from an encrypted archive", r.restoreEncrypted},
	} {
		report("== %s", step.name)
		step.run()
		r.check()
	}
}

func (r *release) resize(count int) {
	r.members = nil
	for i := range count {
		name := fmt.Sprint("detcd-", i)
		r.members = append(r.members, &host{name: name, dnsName: name + peersDomain})
	}
}

func (r *release) awaitPods() {
	r.becomes("kubectl get pods "+memberPods+" --no-headers | awk '{ print $2, $3 }' | uniq -c | xargs", fmt.Sprint(len(r.members), " 1/1 Running"))
}

func (r *release) check() {
	r.awaitPods()
	r.eventually("one cluster", r.oneCluster)
	r.writer.check(r.drill)
	r.watcher.check(r.drill)
	r.outage.requireNone(r.drill)
	r.quorum.Store(int32(len(r.members)/2 + 1))
}

// watchQuorum counts the open client ports. The node's kernel answers, so a slow member is not taken for a stopped one.
func (r *release) watchQuorum() {
	for ; r.Context().Err() == nil; time.Sleep(500 * time.Millisecond) {
		needed, open := r.quorum.Load(), []int{}
		for i := range 5 {
			if connection, err := net.DialTimeout("tcp", fmt.Sprint("detcd-", i, peersDomain, ":2379"), 5*time.Second); err == nil {
				open = append(open, i)
				connection.Close()
			}
		}
		if len(open) < int(min(needed, r.quorum.Load())) {
			r.outage.record("at %s, only the members %v served", time.Now().UTC().Format(time.TimeOnly), open)
		}
	}
}

func (r *release) ctl(arguments string) string {
	return "detcd ctl --endpoints https://detcd.default.svc:2379 --cacert pki/ca.crt --cert pki/root.crt --key pki/root.key " +
		"--dial-timeout 20s --command-timeout 20s " + arguments
}

func (r *release) install() {
	r.addVolumes(14)
	r.admin.run(createSecrets)
	files := r.admin.path(clusterDir + "/clients/root")
	r.admin.run(fmt.Sprintf("mkdir -p %[1]s && cp pki/root.crt %[1]s/client.crt && cp pki/root.key %[1]s/client.key && cp pki/ca.crt %[1]s/client-ca.crt", files))
	must(0, os.WriteFile("values.yaml", []byte(chartValues), 0o644))
	r.admin.run("helm install detcd old/detcd -f values.yaml")
	r.resize(3)
	r.awaitPods()
	r.eventually("the Service", r.admin.succeeds(r.ctl("endpoint health")))
	r.admin.run(r.ctl("user add root:dummy") + " && " + r.ctl("user grant-role root root") + " && " + r.ctl("auth enable"))
	r.admin.run("kubectl exec detcd-0 -- etcdctl --user root:dummy --dial-timeout 1m --command-timeout 1m endpoint status --cluster")
	service := &host{dnsName: "detcd.default.svc"}
	r.writer, r.watcher = startWriter(connect(r.admin, "root", service)), startWatcher(connect(r.admin, "root", service))
	go r.watchQuorum()
}

func (r *release) upgrade() {
	r.admin.run(upgrade + "--set image.tag=3.7.5,backup.enabled=true,backup.continuous.enabled=true")
	r.expect(r.admin, "kubectl get pods "+memberPods+" -o jsonpath='{range .items[*]}{.spec.containers[0].image} {..ready}\n{end}' | uniq -c | xargs",
		"3 "+imageRepository+":3.7.5 true")
}

func (r *release) rollBack() {
	const spared = "kubectl get pods detcd-0 detcd-1 -o jsonpath='{.items[*].metadata.uid} {..restartCount}'"
	before := r.admin.run(spared)
	if _, err := r.admin.try(upgrade + "--set 'extraArgs={--no-such-flag}' --timeout 90s"); err == nil {
		r.Fatal("Helm reports that an upgrade has succeeded, although its pod cannot start")
	}
	r.becomes("kubectl get pod detcd-2 -o jsonpath={..lastState.terminated.exitCode}", "2")
	r.writer.awaitProgress(r.drill)
	r.admin.run("helm rollback detcd --timeout 7m")
	r.expect(r.admin, "kubectl get pod detcd-2 -o jsonpath={..ready}", "true")
	r.expect(r.admin, spared, before)
}

func (r *release) memberID(ordinal int) string {
	return r.admin.run(r.ctl("member list") + fmt.Sprintf(" | grep //detcd-%d | cut -d , -f 1", ordinal))
}

func (r *release) grow() {
	for _, ordinal := range []int{3, 4} {
		add := fmt.Sprintf("member add detcd-%[1]d --learner --peer-urls=https://detcd-%[1]d%[2]s:2380", ordinal, peersDomain)
		r.eventually("member add", r.admin.succeeds(r.ctl(add)))
		r.admin.run(upgrade + fmt.Sprint("--set replicaCount=", ordinal+1))
		r.eventually("member promote", r.admin.succeeds(r.ctl("member promote "+r.memberID(ordinal))))
		r.resize(ordinal + 1)
		r.check()
	}
}

func (r *release) shrink() {
	for _, ordinal := range []int{4, 3} {
		id := r.memberID(ordinal)
		// The response is lost if the request reaches the member that it removes.
		r.eventually("member remove", r.admin.succeeds(r.ctl("member remove "+id+" 2>&1 | grep -E 'removed from|member not found'")))
		r.admin.run(upgrade + fmt.Sprintf("--set replicaCount=%[1]d && kubectl delete pvc data-detcd-%[1]d", ordinal))
		r.resize(ordinal)
		r.check()
	}
}

func (r *release) evict() {
	evict := func(pod string) string {
		return fmt.Sprintf(`kubectl create --raw /api/v1/namespaces/default/pods/%[1]s/eviction -f - <<<\
			'{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%[1]s"}}'`, pod)
	}
	r.eventually("an eviction", r.admin.succeeds(evict("detcd-0")))
	if output, _ := r.admin.try(evict("detcd-1")); !strings.Contains(output, "disruption budget") {
		r.Fatalf("a second eviction was not rejected: %s", output)
	}
}

func (r *release) loseVolume() {
	id := r.memberID(1)
	r.admin.run(strings.ReplaceAll(nodeBlock(chartPage, "chart-replace"), "-N", "-1"))
	r.awaitPods()
	if r.memberID(1) == id {
		r.Fatal("a member with an empty volume kept its ID")
	}
}

func (r *release) killAll() {
	r.quorum.Store(0)
	const restarts = "kubectl get pods " + memberPods + " -o jsonpath={..restartCount}"
	r.expect(r.admin, restarts, "0 0 0")
	r.node.run("kill -KILL $(grep -las 'name=[d]etcd-[0-9]' /proc/[0-9]*/cmdline | cut -d / -f 3)")
	r.becomes(restarts, "1 1 1")
}

func (r *release) restoreArchive() {
	archived := r.revisionAt(r.members[0])
	r.eventually("the archiver", r.admin.succeeds(fmt.Sprintf(
		"kubectl exec deploy/detcd-archiver -- detcd restore --archive /backups/archive --to-revision %d --data-dir /tmp/trial", archived)))
	r.restore(archived, "restored")
}

func (r *release) restoreSnapshot() {
	saved := r.revisionAt(r.members[0])
	r.admin.run("kubectl create job manual --from=cronjob/detcd-backup && kubectl wait --for=condition=Complete job/manual --timeout 7m")
	dir := r.admin.run("kubectl get pv $(kubectl get pvc detcd-backup -o jsonpath={.spec.volumeName}) -o jsonpath={.spec.local.path}")
	r.node.run("cd " + dir + " && cp -p manual.db corrupt.db && printf corrupt | dd of=corrupt.db bs=1 seek=20000 conv=notrunc")
	r.refuse("restore.claimName=detcd-backup,restore.args={/backups/misspelled.db}", "read", "No such file")
	r.refuse("restore.claimName=detcd-backup,restore.args={/backups/corrupt.db}", "read", "expected sha256")
	// Without a claim, as for S3, the dry run of the restore reads the backup itself.
	r.refuse("restore.claimName=,restore.args={/backups/manual.db}", "check", "No such file")
	r.restore(saved, "again", "=detcd-archiver", "=detcd-backup", "--archive=/backups/archive", "/backups/manual.db")
}

func (r *release) restoreEncrypted() {
	r.admin.run(`for name in right wrong; do
		detcd backup keygen $name.key && kubectl create secret generic $name --from-file=key=$name.key || exit; done`)
	key := r.admin.run("grep -o 'age1[0-9a-z]*' right.key")
	r.admin.run(upgrade + "--set 'backup.continuous.directory=encrypted,backup.continuous.extraArgs={--encrypt-to=" + key + "}'")
	// The new archive cannot restore a revision from before its first snapshot.
	r.eventually("the first snapshot", r.admin.succeeds("kubectl logs deploy/detcd-archiver | grep 'archived a snapshot'"))
	archived := r.revisionAt(r.members[0])
	r.eventually("the archiver", r.admin.succeeds(fmt.Sprintf("kubectl exec -i deploy/detcd-archiver -- "+
		"detcd restore --archive /backups/encrypted --identity /dev/stdin --to-revision %d --data-dir /tmp/trial <right.key", archived)))
	const arguments = "--archive=/backups/encrypted,--identity=/etc/detcd/identity/key"
	r.refuse("restore.claimName=detcd-archiver,restore.identitySecretName=wrong,restore.args={"+arguments+"}", "read", "is encrypted to another key")
	r.restore(archived, "last", "=detcd-archiver", "=detcd-archiver,restore.identitySecretName=right",
		"--archive=/backups/archive", arguments, "args=[]", "args=[],backup.continuous.extraArgs=[]")
}

// refuse expects an upgrade with these values to fail in this step and for this reason, and to change nothing.
func (r *release) refuse(values, step, reason string) {
	const state = "kubectl get statefulset/detcd deploy/detcd-archiver cronjob/detcd-backup -o jsonpath='{.items[*].metadata.generation} ' && " +
		"kubectl get pods " + memberPods + " -o jsonpath='{.items[*].metadata.uid} {..restartCount} {..deletionTimestamp}'"
	before := r.admin.run(state)
	output, err := r.admin.try(upgrade + "--set '" + values + "'")
	job := "detcd-restore-" + step
	if err == nil || !strings.Contains(output, "pre-upgrade hooks failed") || !strings.Contains(output, job) {
		r.Fatalf("%s was not refused by %s: %s", values, job, output)
	}
	if log := r.admin.run("kubectl logs job/" + job); !strings.Contains(log, reason) {
		r.Fatalf("%s was not refused with %q: %s", values, reason, log)
	}
	r.expect(r.admin, state, before)
	r.check()
}

// restore runs the README's commands with these replacements. The backup has at least this revision. As in the procedure of
// chart 0.1.1, the archiver continues in a new directory.
func (r *release) restore(revision int64, directory string, replacements ...string) {
	replacer := strings.NewReplacer(append(replacements, "--reuse-values", "--reuse-values --timeout 7m")...)
	commands := strings.Split(replacer.Replace(nodeBlock(chartPage, "chart-restore"))+" --set backup.continuous.directory="+directory, "&&")
	r.quorum.Store(0)
	r.watcher.allowedLists.Add(1)
	r.admin.run(commands[0])
	r.becomes("kubectl get deployments,pods,services,secrets,networkpolicies -o name | sed -n /restore-source/p", "")
	if output, _ := r.admin.try(commands[len(commands)-1]); !strings.Contains(output, "holds the cluster from before the restore") {
		r.Fatalf("the members may start with their old volumes: %s", output)
	}
	r.writer.mayLoseAfter(revision)
	r.admin.run(strings.Join(commands[1:], "&&"))
	r.expect(r.admin, "kubectl get pod detcd-0 detcd-1 -o jsonpath={..ready}", "true true")
	r.awaitPods()
	r.eventually("the new archive", r.admin.succeeds("kubectl exec deploy/detcd-archiver -- detcd backup verify --archive /backups/"+directory))
	r.require("the restored revision", r.ask(r.members[0], func(ctx context.Context, c *clientv3.Client) error {
		if _, err := c.Get(ctx, "/probe", clientv3.WithRev(revision)); err == nil {
			return fmt.Errorf("revision %d is not compacted, so the cluster was not restored", revision)
		}
		return nil
	}))
}
