package drill

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
)

const (
	clusterDir    = home + "/detcd-cluster"
	useConfigFile = "chown -R detcd /etc/detcd && echo ETCD_CONFIG_FILE=/etc/detcd/detcd.yaml >/etc/default/detcd"
)

// install installs the "new" or the "old" package, which starts a standalone member.
func (d *drill) install(h *host, release string) {
	// The triggers belong to other packages, and indexing the manual pages takes seconds.
	h.run("echo no-triggers >/etc/dpkg/dpkg.cfg.d/drill && dpkg --install /mnt/detcd_" + release + ".deb")
	h.run("systemctl is-active detcd")
}

func (d *drill) installPackages() {
	release := "new"
	system("cp", *newPackage, scratch+"/shared/detcd_new.deb")
	if *oldPackage != "" {
		release = "old"
		system("cp", *oldPackage, scratch+"/shared/detcd_old.deb")
	}
	// This host's standalone member keeps running, as a decoy for a command that ignores admin.env.
	d.admin = newHost(d.T, "admin", 0)
	d.install(d.admin, "new")
	d.admin.run(`detcd ctl put a b && [ "$(detcd ctl --endpoints localhost:2379 get a --print-value-only)" = b ]`)
	for number := 1; number <= 3; number++ {
		member := newHost(d.T, fmt.Sprint("m", number), number)
		d.install(member, release)
		d.members = append(d.members, member)
	}
}

func (d *drill) sendMemberFiles(member *host, pattern string) {
	d.admin.send(clusterDir+"/members/"+member.name+"/"+pattern, member, "/etc/detcd")
}

func (d *drill) initCluster() {
	if *oldPackage != "" {
		d.admin.run("dpkg-deb --extract /mnt/detcd_old.deb old && PATH=~/old/usr/bin:$PATH &&\n" + d.manual.block("hosts-init"))
	} else {
		d.paste(d.admin, "hosts-init")
	}
	for _, member := range d.members {
		d.sendMemberFiles(member, "*")
		d.paste(member, "hosts-start")
	}
}

func (d *drill) enableAuth() {
	d.paste(d.admin, "secure-auth")
	d.paste(d.admin, "secure-application")
	d.admin.run(addKubernetesUser)
	d.admin.run(addPatroniUser)
	// clientv3, and with it kube-apiserver, reads its CA file only once, so the manual restarts such clients after the first step of
	// a rotation. To do without a restart, they start with the next CA already trusted. Members and Patroni get it in rotateCAs.
	d.paste(d.admin, "ca-add")
	d.startClients()
}

func (d *drill) startClients() {
	d.admin.send(clusterDir+"/clients/patroni/*", d.admin, "/etc/patroni")
	app := connect(d.admin, "app", d.members...)
	d.writer, d.watcher = startWriter(app), startWatcher(app)
	d.clients = []client{d.writer, d.watcher, startLockHolders(app), startKubernetes(d.admin), startPatroni(d.admin)}
}

var consoleLink = regexp.MustCompile(`(http://127\.0\.0\.1:\d+/\S+/)console/`)

func (d *drill) openConsole() {
	d.admin.spawn("console", d.manual.block("secure-console"))
	d.eventually("the console", func() error {
		output := string(must(os.ReadFile(d.admin.logPath("console"))))
		link := consoleLink.FindStringSubmatch(output)
		if link == nil {
			return fmt.Errorf("no link in %q", output)
		}
		if err := call(http.DefaultClient, "GET", link[0], "", nil); err != nil {
			return err
		}
		// Only the root role may read all keys that start with a slash, and the decoy has none.
		var found struct{ Count string }
		err := call(http.DefaultClient, "POST", link[1]+"v3/kv/range", `{"key": "Lw==", "range_end": "MA==", "count_only": true}`, &found)
		if err == nil && (found.Count == "" || found.Count == "0") {
			return fmt.Errorf("%s shows no keys", link[0])
		}
		return err
	})
}

func (d *drill) startArchiver() {
	for _, name := range []string{"archive-variables", "archive-keygen", "archive-service"} {
		d.paste(d.admin, name)
	}
	d.archiving = true
	d.awaitArchived()
	d.admin.run(`detcd backup verify --archive "$ARCHIVE" --identity backup.key`)
	d.admin.run(`! detcd backup export plain.db --archive "$ARCHIVE" && ! grep -r ` + writtenPrefix + ` "$ARCHIVE"`)
}
